package server

import "github.com/ostraka-db/ostraka/server/internal/reqerr"

// Former names of what reqerr has now, for the files that do not import it yet.
type fieldError = reqerr.FieldError

var (
	errBootstrapUnfinished = reqerr.ErrBootstrapUnfinished
	errUnsupported         = reqerr.ErrUnsupported
	overdue                = reqerr.Overdue
	whyNoMap               = reqerr.NoMap
)
