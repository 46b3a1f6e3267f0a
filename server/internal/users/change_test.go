package users

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/password"
)

var (
	anonymous = Caller{}
	rootCert  = Caller{User: "root", Certificate: true}
)

// try makes a change, given as a ChangeAuthRequest in text format, as the meta leader does.
func try(t *testing.T, a raftfsm.Auth, caller Caller, text string) (raftfsm.Auth, error) {
	t.Helper()
	r := new(ostrakapb.ChangeAuthRequest)
	if err := prototext.Unmarshal([]byte(text), r); err != nil {
		t.Fatal(err)
	}
	if _, err := checkChange(r); err != nil {
		return a, err
	}
	next, err := transition(&raftfsm.ClusterState{Auth: a}, caller,
		func(a raftfsm.Auth) (raftfsm.Auth, error) { return apply(a, r) })
	if err != nil {
		return a, err
	}
	return next.Auth, nil
}

// build makes changes as root, each twice: the second time must change nothing.
func build(t *testing.T, a raftfsm.Auth, changes ...string) raftfsm.Auth {
	t.Helper()
	for _, change := range changes {
		before := raftfsm.EncodeAuth(a)
		once, err := try(t, a, rootCert, change)
		twice, errAgain := try(t, once, rootCert, change)
		if err != nil || errAgain != nil || once.Revision != a.Revision+1 || twice.Revision != once.Revision {
			t.Fatalf("%s: revisions %d, %d, %d: %v, %v", change, a.Revision, once.Revision, twice.Revision,
				err, errAgain)
		}
		if !slices.Equal(before, raftfsm.EncodeAuth(a)) {
			t.Fatalf("%s modified the previous state", change)
		}
		a = once
	}
	return a
}

func shop(t *testing.T) raftfsm.Auth {
	return build(t, raftfsm.Auth{},
		`add_role {name: "shop" read: ["b/", "a/", "b/"] write: "a/"}`,
		`add_role {name: "ops" admin: true}`,
		`add_user {name: "alice" roles: "shop"} password {hash: "A"}`)
}

func TestChangesAreIdempotent(t *testing.T) {
	a := build(t, shop(t),
		`grant_to_role {name: "shop" read: "\xff" backup: true monitor: true}`,
		`revoke_from_role {name: "shop" read: "b/" backup: true}`,
		`add_role {name: "spare"}`, `grant_to_user {name: "alice" roles: ["spare", "ops"]}`,
		`revoke_from_user {name: "alice" roles: ["spare", "ops"]}`, `remove_role: "spare"`,
		`add_user {name: "root"} password {hash: "R"}`, `set_password: "root"`, `set_enabled: true`)
	alice, _ := a.User("alice")
	if got, want := fmt.Sprintf("%q", a.Grants(alice)), `{"" ["a/" "\xff"] ["a/"] '\x01'}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	a = build(t, a, `remove_user: "alice"`, `add_user {name: "alice"}`)
	again, _ := a.User("alice")
	if again.ID == alice.ID || again.SessionSalt == alice.SessionSalt {
		t.Errorf("%+v has come back as %+v", alice, again)
	}
}

func TestRefusedChanges(t *testing.T) {
	a := shop(t)
	for change, want := range map[string]string{
		``:                                                                "change: is missing",
		`add_user {name: "a:b"}`:                                          "not a valid name",
		`add_role {name: "../x"}`:                                         "not a valid name",
		`remove_user: ""`:                                                 "not a valid name",
		`remove_user: "x" password {clear: "p"}`:                          "goes only with",
		`add_role {name: "shop"}`:                                         "other grants",
		`add_user {name: "alice"}`:                                        "other roles",
		`add_user {name: "alice" roles: "shop"}`:                          "passwords differ",
		`add_user {name: "bob" roles: "none"}`:                            "no role",
		`add_user {name: "root" roles: "shop"}`:                           "takes no roles",
		`grant_to_user {name: "root" roles: "ops"}`:                       "takes no roles",
		`grant_to_role {name: "none" admin: true}`:                        "no role",
		`revoke_from_user {name: "alice" roles: "shoq"}`:                  "no role",
		`revoke_from_role {name: "shop" read: "a/b"}`:                     "a part of",
		`set_password: "bob" password {hash: "B"}`:                        "no user",
		`remove_role: "shop"`:                                             "user revoke alice --role shop",
		`remove_user: "root"`:                                             "cannot be removed",
		`add_role {name: "x" read: "` + strings.Repeat("k", 1025) + `"}`:  "at most 1024 bytes",
		`add_role {name: "x" read: "` + strings.Repeat("k", 1<<18) + `"}`: "over the limit",
	} {
		if _, err := try(t, a, rootCert, change); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60s: got %v, want %q", change, err, want)
		}
	}
}

func TestTheStateStaysSmall(t *testing.T) {
	var a raftfsm.Auth
	var err error
	var prefixes []string
	for i := range 100 {
		prefixes = append(prefixes, fmt.Sprintf(`"%01000d"`, i))
	}
	for i := 0; i < 3 && err == nil; i++ {
		a, err = try(t, a, rootCert, fmt.Sprintf(`add_role {name: "r%d" read: [%s]}`, i, strings.Join(prefixes, ",")))
	}
	if !errors.Is(err, raftfsm.ErrBadMeta) || len(a.Roles) != 2 {
		t.Errorf("%d roles, %v", len(a.Roles), err)
	}
}

func TestNoChangeLocksTheAdministratorsOut(t *testing.T) {
	off := shop(t)
	certOnly := build(t, off, `add_user {name: "carol" roles: "ops"}`, `set_enabled: true`)
	onePassword := build(t, off, `grant_to_user {name: "alice" roles: "ops"}`, `set_enabled: true`)
	twoPasswords := build(t, onePassword, `set_password: "root" password {hash: "R"}`)
	alice, carol := Caller{User: "alice"}, Caller{User: "carol", Certificate: true}
	for i, c := range []struct {
		from    raftfsm.Auth
		caller  Caller
		change  string
		refused bool
	}{
		{off, anonymous, `set_enabled: true`, true},
		{off, Caller{User: "root"}, `set_enabled: true`, true},
		{off, Caller{User: "alice", Certificate: true}, `set_enabled: true`, true},
		{build(t, onePassword, `set_enabled: false`), anonymous, `set_enabled: true`, false},
		{onePassword, alice, `remove_user: "alice"`, true},
		{onePassword, alice, `set_password: "alice"`, true},
		{onePassword, alice, `revoke_from_user {name: "alice" roles: "ops"}`, true},
		{onePassword, alice, `revoke_from_role {name: "ops" admin: true}`, true},
		{onePassword, rootCert, `remove_user: "alice"`, false},
		{twoPasswords, alice, `remove_user: "alice"`, false},
		{certOnly, carol, `remove_user: "carol"`, true},
		{certOnly, carol, `remove_user: "alice"`, false},
		{certOnly, alice, `set_password: "alice" password {hash: "B"}`, false},
	} {
		_, err := try(t, c.from, c.caller, c.change)
		if (err != nil) != c.refused || err != nil && !strings.Contains(err.Error(), "no administrator") {
			t.Errorf("case %d, %s: %v", i, c.change, err)
		}
	}
}

func exported(t testing.TB) raftfsm.Auth {
	hash, err := password.NewVerifier(password.Config{Cost: password.Cost{MemoryKiB: 8, Passes: 1}}).
		Hash(context.Background(), "secret", "")
	if err != nil {
		t.Fatal(err)
	}
	return raftfsm.Auth{}.WithRole(raftfsm.Role{Name: "shop", Read: []string{""}}).WithRole(raftfsm.Role{Name: "new"}).
		WithUser(raftfsm.User{Name: "bob", Roles: []string{"new"}, PasswordHash: hash}).
		WithUser(raftfsm.User{Name: "alice"}).WithUser(raftfsm.User{Name: "root", PasswordHash: hash})
}

func TestImportAddsAndKeeps(t *testing.T) {
	export, err := decodeExport(encodeExport(exported(t)))
	if err != nil {
		t.Fatal(err)
	}
	once, kept := merge(shop(t), export)
	twice, _ := merge(once, export)
	alice, _ := once.User("alice")
	bob, _ := once.User("bob")
	root, _ := once.User("root")
	if !slices.Equal(kept, []string{"role shop", "user alice"}) || alice.PasswordHash != "A" || bob.ID == alice.ID ||
		bob.PasswordHash == "" || root.PasswordHash == "" {
		t.Errorf("kept %q of %+v", kept, once)
	}
	if !slices.Equal(encodeExport(once), encodeExport(twice)) {
		t.Error("the second import changed something")
	}
	if _, err := decodeExport(encodeExport(once)); !errors.Is(err, password.ErrBadHash) {
		t.Errorf("an export with a bad hash: %v", err)
	}
}

func FuzzDecodeExport(f *testing.F) {
	f.Add(encodeExport(exported(f)))
	f.Add(encodeExport(raftfsm.Auth{}))
	f.Fuzz(func(t *testing.T, data []byte) {
		export, err := decodeExport(data)
		if err != nil {
			return
		}
		merged, _ := merge(raftfsm.Auth{}, export)
		if _, err := decodeExport(encodeExport(merged)); err != nil {
			t.Errorf("a valid export became an invalid state: %v", err)
		}
	})
}
