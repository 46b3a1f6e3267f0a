package metastate

import (
	"errors"
	"fmt"
	"testing"

	"github.com/vmihailenco/msgpack/v5"
)

func TestAStateWithoutUsersHasNoFieldForThem(t *testing.T) {
	for want, auth := range map[bool]Auth{false: {}, true: {Revision: 1}} {
		data, err := msgpack.Marshal(&stateRecord{Auth: auth})
		var fields map[string]any
		if err := errors.Join(err, msgpack.Unmarshal(data, &fields)); err != nil {
			t.Fatal(err)
		}
		if _, got := fields["u"]; got != want {
			t.Errorf("%+v is stored as %v", auth, fields)
		}
	}
}

func TestInvalidAuthIsNotDecoded(t *testing.T) {
	var crowd Auth
	for i := range UsersMax + 1 {
		crowd.Users = append(crowd.Users, User{Name: fmt.Sprintf("u%04d", i), ID: UserID(i + 2)})
	}
	crowd.LastUser = UsersMax + 2
	for name, a := range map[string]Auth{
		"too many users":      crowd,
		"a name twice":        {Roles: []Role{{Name: "a"}, {Name: "a"}}},
		"users out of order":  {LastUser: 3, Users: []User{{Name: "b", ID: 2}, {Name: "a", ID: 3}}},
		"root's ID":           {LastUser: 3, Users: []User{{Name: "a", ID: RootID}}},
		"an ID yet to come":   {LastUser: 3, Users: []User{{Name: "a", ID: 4}}},
		"a missing role":      {LastUser: 3, Users: []User{{Name: "a", ID: 2, Roles: []string{"r"}}}},
		"an unknown right":    {Roles: []Role{{Name: "a", Rights: 1 << 7}}},
		"a control character": {Roles: []Role{{Name: "a\n"}}},
	} {
		if _, err := DecodeAuth(EncodeAuth(a)); !errors.Is(err, ErrBadAuth) {
			t.Errorf("%s: %v", name, err)
		}
	}
	crowd.Users = crowd.Users[:UsersMax]
	if _, err := DecodeAuth(EncodeAuth(crowd)); err != nil {
		t.Error(err)
	}
}
