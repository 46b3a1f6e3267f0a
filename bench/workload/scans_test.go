package workload

import (
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/client"
)

func TestScanChecks(t *testing.T) {
	m := &scanModel{present: []string{"b", "d"}, inDoubt: map[string]bool{"c": true}}
	for keys, good := range map[string]bool{
		"b d": true, "b c d": true,
		"": false, "b c": false, "a b d": false, "d b": false, "b c c d": false,
	} {
		var items []client.Item
		for _, key := range strings.Fields(keys) {
			items = append(items, client.Item{Key: []byte(key), Value: []byte(key)})
		}
		if err := m.check(items); (err == nil) != good {
			t.Errorf("%q: %v", keys, err)
		}
	}
	if m.check([]client.Item{{Key: []byte("b"), Value: []byte("b")}, {Key: []byte("d")}}) == nil {
		t.Error("a wrong value passed")
	}
}
