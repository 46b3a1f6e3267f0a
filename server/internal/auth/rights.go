package auth

import (
	"errors"
	"fmt"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
)

// Need is what a caller must be, or have, for an action. Nobody meets the zero Need.
type Need uint8

// The needs.
const (
	Anyone  Need = iota + 1
	User         // any authenticated caller
	Monitor      // the right of that name
	Admin
	Backup
	Node // a node's connection, on whoever's behalf it calls
)

var rightOf = map[Need]struct {
	right raftfsm.Rights
	name  string
}{
	Monitor: {raftfsm.RightMonitor, "monitor"},
	Admin:   {raftfsm.RightAdmin, "admin"},
	Backup:  {raftfsm.RightBackup, "backup"},
}

// grants is what a caller may do.
type grants struct {
	rights      raftfsm.Rights
	read, write keySet
	// readPrefixes and writePrefixes are read and write as the roles give them.
	readPrefixes, writePrefixes []string
}

const allRights = raftfsm.RightMonitor | raftfsm.RightAdmin | raftfsm.RightBackup

var (
	everything = newGrants(raftfsm.Role{Rights: allRights, Read: []string{""}, Write: []string{""}})
	// nodeGrants has no keys, so that a forwarded request which has lost its caller is refused.
	nodeGrants = &grants{rights: allRights}
	// blankGrants leaves the bootstrap of a node that requires TLS to root.
	blankGrants = newGrants(raftfsm.Role{Rights: raftfsm.RightMonitor, Read: []string{""}, Write: []string{""}})
)

func newGrants(role raftfsm.Role) *grants {
	if role.Rights.Has(raftfsm.RightBackup) { // a backup shows every key, and the cluster's status
		role.Read, role.Rights = []string{""}, role.Rights|raftfsm.RightMonitor
	}
	return &grants{rights: role.Rights, read: newKeySet(role.Read), write: newKeySet(role.Write),
		readPrefixes: role.Read, writePrefixes: role.Write}
}

// Require returns an error unless the caller meets a need. action names what it wants to do.
func (id *Identity) Require(need Need, action string) error {
	return id.refuse(action, id.meets(id.guard.policy(), need, action))
}

// Meets reports whether Require would pass. It logs no refusal.
func (id *Identity) Meets(need Need) bool { return id.meets(id.guard.policy(), need, "") == nil }

func (id *Identity) meets(p *policy, need Need, action string) error {
	if need == Anyone || need == Node && id.fromNode(p) {
		return nil
	}
	granted, err := id.grants(p)
	if err != nil || need == User {
		return err
	}
	switch wanted, isRight := rightOf[need]; {
	case !isRight:
		return fmt.Errorf("%w: %s is for the cluster's nodes only", reqerr.ErrDenied, action)
	case granted.rights.Has(wanted.right):
		return nil
	case p.blank:
		return fmt.Errorf("%w: on a node that belongs to no cluster yet, %s needs root's certificate",
			reqerr.ErrDenied, action)
	default:
		return fmt.Errorf("%w: %s needs the %s right, which %s does not have",
			reqerr.ErrDenied, action, wanted.name, id.name())
	}
}

// Key returns an error unless the caller may read a key or, if write is set, write it.
func (id *Identity) Key(key []byte, write bool) error {
	granted, err := id.keyGrants(id.guard.policy())
	action := actionOf(write)
	if err == nil && !(write && granted.write.hasKey(key) || !write && granted.read.hasKey(key)) {
		err = fmt.Errorf("%w: %s may not %s the key %.80q", reqerr.ErrDenied, id.name(), action, key)
	}
	return id.refuse(action, err)
}

// AllKeys returns an error unless the caller may read every key or, if write is set, write it.
func (id *Identity) AllKeys(write bool) error {
	granted, err := id.keyGrants(id.guard.policy())
	action := actionOf(write)
	if err == nil && !(write && granted.write.hasRange(nil, nil) || !write && granted.read.hasRange(nil, nil)) {
		err = fmt.Errorf("%w: %s may not %s all keys", reqerr.ErrDenied, id.name(), action)
	}
	return id.refuse(action, err)
}

func actionOf(write bool) string {
	if write {
		return "write"
	}
	return "read"
}

// Prefixes returns the sorted prefixes of the keys that the caller may read and write. They must not be modified.
func (id *Identity) Prefixes() (read, write []string, err error) {
	granted, err := id.keyGrants(id.guard.policy())
	if err != nil {
		return nil, nil, id.refuse("read", err)
	}
	return granted.readPrefixes, granted.writePrefixes, nil
}

// CanRead reports whether the caller may read a key. Unlike Key, it logs no refusal.
func (id *Identity) CanRead(key []byte) bool {
	granted, err := id.keyGrants(id.guard.policy())
	return err == nil && granted.read.hasKey(key)
}

// ReadPrefixes returns the sorted prefixes of the keys that the caller may read. They must not be modified.
func (id *Identity) ReadPrefixes() []string {
	if granted, err := id.keyGrants(id.guard.policy()); err == nil {
		return granted.readPrefixes
	}
	return nil
}

// Range returns an error unless the caller may read every key in [start, end). An empty end has no bound. A range is
// never narrowed to what is allowed: a partial result would look like a whole one.
func (id *Identity) Range(start, end []byte) error {
	granted, err := id.keyGrants(id.guard.policy())
	if err == nil {
		err = id.checkRange(granted, start, end)
	}
	if err == nil && id.stream != nil {
		id.stream.add(granted, start, end)
	}
	return id.refuse("read", err)
}

func (id *Identity) checkRange(granted *grants, start, end []byte) error {
	if granted.read.hasRange(start, end) {
		return nil
	}
	what := fmt.Sprintf("all keys from %.80q to %.80q", start, end)
	switch {
	case len(start)+len(end) == 0:
		what = "all keys"
	case string(end) == prefixEnd(string(start)):
		what = fmt.Sprintf("all keys that begin with %.80q", start)
	case string(end) == string(start)+"\x00":
		what = fmt.Sprintf("the key %.80q", start)
	case len(end) == 0:
		what = fmt.Sprintf("all keys from %.80q on", start)
	}
	if own := granted.readPrefixes; len(own) > 0 {
		what += fmt.Sprintf("; its prefixes include %.80q", own[:min(len(own), 3)])
	}
	return fmt.Errorf("%w: %s may not read %s", reqerr.ErrDenied, id.name(), what)
}

func (id *Identity) name() string {
	if id.proof == asNode {
		return "a node"
	}
	return fmt.Sprintf("user %.80q", id.User)
}

// refuse logs a refusal and returns it. err may be nil.
func (id *Identity) refuse(action string, err error) error {
	if err != nil && (errors.Is(err, reqerr.ErrDenied) || errors.Is(err, reqerr.ErrUnauthenticated)) {
		id.guard.cfg.Audit.Refusal(id.Caller(), action, err)
	}
	return err
}
