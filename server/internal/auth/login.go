package auth

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/ostraka-db/ostraka/server/internal/password"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
)

// waitingMax bounds a node's calls that wait for a password check, other than the first of each connection. Further
// ones are told to retry.
const waitingMax = 4096

// login is the state of one connection's password. A check holds until the user's hash changes.
type login struct {
	conn *connState
	// checking holds a token during a check.
	checking chan struct{}
	checked  atomic.Pointer[check]
}

type check struct {
	hash    string
	outcome proof
}

func newLogin(conn *connState) *login { return &login{conn: conn, checking: make(chan struct{}, 1)} }

func (l *login) outcome(hash string) proof {
	if c := l.checked.Load(); c != nil && c.hash == hash {
		return c.outcome
	}
	return unchecked
}

// Login checks the caller's password if that is due: on a connection's first call, and after users were turned on or
// the password was changed. It may then block for a few seconds. A wrong password is reported by the questions that
// follow. An error means that the password is still unchecked, and matches reqerr.ErrLoginPending.
func (id *Identity) Login(ctx context.Context) error {
	l, g := id.login, id.guard
	if l == nil || !g.NeedsIdentity() || id.proofFor(g.policy().account(id.User)) != unchecked {
		return nil
	}
	defer l.conn.waiting.Add(-1)
	if l.conn.waiting.Add(1) > 1 {
		defer g.waiting.Add(-1)
		if g.waiting.Add(1) > waitingMax {
			return fmt.Errorf("%w: %v", reqerr.ErrLoginPending, password.ErrBusy)
		}
	}
	select {
	case l.checking <- struct{}{}:
		defer func() { <-l.checking }()
	case <-ctx.Done():
		return reqerr.ErrLoginPending
	}
	hash := g.policy().account(id.User).PasswordHash
	if l.outcome(hash) != unchecked {
		return nil
	}
	err := g.cfg.Passwords.Verify(ctx,
		password.Attempt{From: id.conn.Addr, User: id.User, Password: id.given.Password, Hash: hash})
	switch {
	case err == nil:
		l.checked.Store(&check{hash, byPassword})
	case errors.Is(err, password.ErrWrong):
		l.checked.Store(&check{hash, wrongPassword})
	default:
		return fmt.Errorf("%w: %v", reqerr.ErrLoginPending, err)
	}
	who := id.Caller()
	who.Method = string(byPassword)
	g.cfg.Audit.Login(who, err)
	return nil
}

// equal takes no longer for a closer guess: a proxy may carry several callers on one connection.
func (c Credentials) equal(other Credentials) bool {
	return c.User == other.User && c.Node == other.Node &&
		subtle.ConstantTimeCompare([]byte(c.Password), []byte(other.Password)) == 1
}
