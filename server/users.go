package server

import (
	"context"
	"fmt"
	"os"

	"github.com/ostraka-db/ostraka/server/internal/admin"
	"github.com/ostraka-db/ostraka/server/internal/audit"
	"github.com/ostraka-db/ostraka/server/internal/auth"
	"github.com/ostraka-db/ostraka/server/internal/users"
)

// AuditToStdout is the value of Config.AuditLog that stands for the process's stdout.
const AuditToStdout = "-"

// openAudit starts the audit log; nil if there is none.
func (c *Config) openAudit() (*audit.Log, error) {
	switch c.AuditLog {
	case "":
		return nil, nil
	case AuditToStdout:
		return audit.New(c.ID, audit.Stream{Writer: os.Stdout}, c.Logger), nil
	}
	file, err := audit.OpenFile(c.AuditLog)
	if err != nil {
		return nil, fmt.Errorf("%w: audit-log: %w", ErrConfig, err)
	}
	return audit.New(c.ID, file, c.Logger), nil
}

func (n *Node) newUsersService(status *admin.Service) *users.Service {
	return users.New(users.Config{Node: n.control, Passwords: n.passwords, CallerOf: provenCaller,
		Status: status.Status})
}

// provenCaller leaves out a name that is only claimed. While users are off, a password may not have been checked.
func provenCaller(ctx context.Context) users.Caller {
	id := auth.FromContext(ctx)
	caller := users.Caller{Certificate: id.ByCertificate(), Secure: id.Secure}
	if caller.Certificate || id.Caller().Method == "password" {
		caller.User = id.User
	}
	return caller
}
