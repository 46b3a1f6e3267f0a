package backup

import (
	"context"
	"path"
	"slices"
	"time"
)

// abandonedAfter is how long an unfinished backup must have been left alone before Prune removes it.
const abandonedAfter = 24 * time.Hour

// Prune removes the backups that no restore to a time within retain needs, and returns their IDs. It touches only
// those of the same cluster and the same command as like, never the newest of them, and none that is damaged. It also
// removes abandoned unfinished backups.
func Prune(ctx context.Context, t Target, like Summary, retain time.Duration) (removed []string, _ error) {
	backups, err := List(ctx, t)
	if err != nil {
		return nil, err
	}
	cutoff := time.Now().Add(-retain)
	// keeper is the backup that a restore to the cutoff would use. It must not have lost files.
	var keeper *Backup
	for _, b := range slices.Backward(backups) {
		if b.resembles(like) && !b.From.After(cutoff) && (keeper == nil || b.Time.After(keeper.Time)) {
			if err := b.CheckSizes(ctx); err != nil {
				return nil, err
			}
			if b.State == Complete {
				keeper = b
			}
		}
	}
	for _, b := range backups {
		superseded := b.resembles(like) && keeper != nil && b != keeper && b.Time.Before(cutoff) &&
			!b.Time.After(keeper.Time)
		abandoned := b.State == Unfinished && time.Since(b.modified) > abandonedAfter
		if b.dir == "" || b.ID == like.ID || !superseded && !abandoned {
			continue
		}
		if err := markUnfinished(ctx, t, b.dir); err != nil {
			return removed, err
		}
		if err := remove(ctx, t, b.dir); err != nil {
			return removed, err
		}
		removed = append(removed, b.ID)
	}
	return removed, nil
}

func (b *Backup) resembles(s Summary) bool {
	return b.State == Complete && b.ClusterID == s.ClusterID && b.Follow == s.Follow
}

// remove deletes a backup that is marked as unfinished. The manifest goes first and the marker last, so that an
// interruption leaves an unfinished backup rather than a damaged one.
func remove(ctx context.Context, t Target, id string) error {
	if err := t.Delete(ctx, path.Join(id, manifestName)); err != nil {
		return err
	}
	entries, err := t.List(ctx, id)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.Dir || e.Name == unfinishedName {
			continue
		}
		if err := t.Delete(ctx, path.Join(id, e.Name)); err != nil {
			return err
		}
	}
	return t.Delete(ctx, path.Join(id, unfinishedName))
}
