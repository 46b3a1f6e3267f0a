package server

import (
	"errors"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

var (
	// errNoLease: what a key was to be attached to is not there.
	errNoLease = errors.New("the lease is missing or has expired")
	// errLeasesLevel is as errSessionsLevel.
	errLeasesLevel = errors.New("the cluster's format level, as this node knows it, does not allow leases: `ostraka cluster upgrade` raises it")
)

// Names of the limits of leases.
const (
	limitLeaseName  = "lease_name_bytes_max"
	limitLeaseKeys  = "lease_keys_max"
	limitLeaseBytes = "lease_bytes_max"
)

// attach makes a set one of a key with a lease.
func attach(op *store.Op, lease []byte) error {
	switch {
	case op.TTL != 0 || op.KeepTTL:
		return reqerr.Field("lease", "contradicts ttl_ms and keep_ttl: the key lives as long as its lease")
	case len(lease) > store.LeaseNameBytesMax:
		return &limitError{limit: limitLeaseName, max: store.LeaseNameBytesMax, got: len(lease)}
	case string(lease) == string(op.Key):
		return reqerr.Field("lease", "is the key itself")
	case shard.SlotOf(lease) != shard.SlotOf(op.Key):
		return reqerr.Field("lease", "is in another slot than the key: give both the same {tag}")
	}
	op.Kind, op.Lease = store.OpAttach, lease
	return nil
}

// admitAttach refuses to attach a key as long as this node does not know that all others can read such an operation.
func (s *kvService) admitAttach(op *store.Op) error {
	if op.Kind == store.OpAttach && s.node.FormatLevel() < raftfsm.LeasesLevel {
		return errLeasesLevel
	}
	return nil
}

// leaseRefusal is refusal for what has to do with leases.
func leaseRefusal(status store.Status) error {
	switch status {
	case store.StatusNoLease:
		return errNoLease
	case store.StatusLeaseNested:
		return reqerr.Field("lease", "is attached to a lease itself, or the key is a lease of others")
	case store.StatusLeaseKeys:
		return &limitError{limit: limitLeaseKeys, max: store.LeaseKeysMax}
	case store.StatusLeaseBytes:
		return &limitError{limit: limitLeaseBytes, max: store.LeaseBytesMax}
	}
	return nil
}
