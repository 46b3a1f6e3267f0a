package rediseval

import (
	"fmt"
	"testing"
)

func TestSubtractingManySetsCostsTheirSizes(t *testing.T) {
	const members, sets = 2000, 200
	s, sdiff := newTestShard(t), []string{"sdiff", "k"}
	family{add: "sadd k member:#"}.fill(s, members)
	for i := range sets {
		s.succeed(fmt.Sprintf("sadd small%d member:%[1]d other", i))
		sdiff = append(sdiff, fmt.Sprint("small", i))
	}
	if left := len(s.do(sdiff...).Elements); left != members-sets {
		t.Errorf("%d members are left", left)
	}
	if one, all := s.workOfLast(sdiff[:3]), s.workOfLast(sdiff); all > 2*one {
		t.Errorf("one set costs %d, and %d sets cost %d", one, sets, all)
	}
}
