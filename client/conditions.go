package client

import (
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// SetOption configures [Client.Set] and [Set].
type SetOption interface {
	set(*ostrakapb.SetRequest) error
}

// DeleteOption configures [Client.Delete] and [Delete].
type DeleteOption interface {
	delete(*ostrakapb.DeleteRequest) error
}

// WriteOption is both a [SetOption] and a [DeleteOption].
type WriteOption interface {
	SetOption
	DeleteOption
}

// WithTTL sets the key's time to live, rounded up to whole milliseconds.
func WithTTL(ttl time.Duration) SetOption {
	return setOption(func(req *ostrakapb.SetRequest) error {
		millis, err := toMillis(ttl)
		if err != nil {
			return err
		}
		if req.KeepTtl {
			return &InvalidError{Field: "ttl", Message: "cannot be combined with keeping the TTL"}
		}
		req.TtlMs = millis
		return nil
	})
}

// WithLease attaches the key to a lease: it is removed when the lease's key expires or is deleted. [Client.Grant]
// creates such a key, but any key will do that has the same {tag}, is at most 1 KiB long and is not attached to a lease
// itself. In a [Batch], an earlier operation may write it.
//
// If the lease does not exist, the write fails with [ErrLeaseLost]. A lease holds up to 1,024 keys and 64 MiB. Expire,
// Persist, and a Set without WithLease or [KeepTTL] detach the key.
func WithLease(lease []byte) SetOption {
	return setOption(func(req *ostrakapb.SetRequest) error {
		if len(lease) == 0 {
			return &InvalidError{Field: "lease", Message: "must not be empty"}
		}
		req.Lease = lease
		return nil
	})
}

// KeepTTL keeps the key's current TTL or lease.
func KeepTTL() SetOption {
	return setOption(func(req *ostrakapb.SetRequest) error {
		if req.TtlMs != 0 {
			return &InvalidError{Field: "keep_ttl", Message: "cannot be combined with a TTL"}
		}
		req.KeepTtl = true
		return nil
	})
}

// IfAbsent writes only if the key does not exist.
func IfAbsent() SetOption {
	return setOption(func(req *ostrakapb.SetRequest) error {
		return condition(&req.Condition, &ostrakapb.Condition{
			Condition: &ostrakapb.Condition_IfAbsent{IfAbsent: true}})
	})
}

// IfExists writes or deletes only if the key exists. With it, deleting a missing key fails with [ErrConditionNotMet].
func IfExists() WriteOption {
	return conditionOption(func(at **ostrakapb.Condition) error {
		return condition(at, &ostrakapb.Condition{Condition: &ostrakapb.Condition_IfExists{IfExists: true}})
	})
}

// IfVersion writes or deletes only if the key has this version.
func IfVersion(version uint64) WriteOption {
	return conditionOption(func(at **ostrakapb.Condition) error {
		return condition(at, &ostrakapb.Condition{Condition: &ostrakapb.Condition_IfVersion{IfVersion: version}})
	})
}

// ReturnPrevious returns the key's value before the write, in the result or in the [ConditionError].
func ReturnPrevious() WriteOption { return previousOption{} }

func condition(at **ostrakapb.Condition, c *ostrakapb.Condition) error {
	if *at != nil {
		return &InvalidError{Field: "condition", Message: "at most one may be given"}
	}
	*at = c
	return nil
}

type setOption func(*ostrakapb.SetRequest) error

func (o setOption) set(req *ostrakapb.SetRequest) error { return o(req) }

// conditionOption sets a condition at its place in either request.
type conditionOption func(**ostrakapb.Condition) error

func (o conditionOption) set(req *ostrakapb.SetRequest) error       { return o(&req.Condition) }
func (o conditionOption) delete(req *ostrakapb.DeleteRequest) error { return o(&req.Condition) }

type previousOption struct{}

func (previousOption) set(req *ostrakapb.SetRequest) error {
	req.ReturnPrevious = true
	return nil
}

func (previousOption) delete(req *ostrakapb.DeleteRequest) error {
	req.ReturnPrevious = true
	return nil
}
