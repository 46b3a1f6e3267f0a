package metastate

import "fmt"

// An update replaces the whole state, provided that it is still the one from which the update was computed. So a change
// of the cluster is a pure function that only the leader runs, and needs no kind of entry of its own.

// UpdateEntry returns the entry that replaces s with next. next gets a new epoch if it has none. It is an error if next
// is not valid, since a replica would stop at it.
func (s *ClusterState) UpdateEntry(next *ClusterState) (_ *Entry, err error) {
	if next.Map.Epoch() <= s.Map.Epoch() {
		if next, err = next.change().done(); err != nil {
			return nil, err
		}
	}
	if _, err := recordOf(next, 0).state(); err != nil {
		return nil, err
	}
	return &Entry{Kind: KindUpdate, Epoch: s.Map.Epoch(), State: next}, nil
}

func (s *ClusterState) withUpdate(ent *Entry) (*ClusterState, error) {
	if ent.State == nil || ent.Epoch != s.Map.Epoch() || ent.State.Map.Epoch() <= ent.Epoch {
		return nil, fmt.Errorf("%w: it is at epoch %d, expected %d", ErrConflict, s.Map.Epoch(), ent.Epoch)
	}
	return ent.State, nil
}
