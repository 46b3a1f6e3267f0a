package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"
)

// State says whether a backup can be restored, as far as that is known.
type State string

const (
	// Complete backups have a valid manifest. Only Verify reads their other files.
	Complete State = "complete"
	// Unfinished backups are being written or removed, or that was interrupted.
	Unfinished State = "unfinished"
	// Damaged backups were finished, but cannot be read.
	Damaged State = "damaged"
)

// Backup is one of the backups in a target. Unless it is complete, its Summary may have only the ID.
type Backup struct {
	Summary
	State State
	// Err says why it is damaged.
	Err error

	target   Target
	dir      string
	manifest *manifest
	// modified is when an unfinished backup was last written to.
	modified time.Time
}

// List returns the backups of a target, in the order in which they began. The target may also be a single backup's
// own directory.
func List(ctx context.Context, t Target) (backups []*Backup, _ error) {
	entries, err := t.List(ctx, "")
	if err != nil {
		return nil, err
	}
	var dirs []string
	for _, e := range entries {
		if e.Dir && idPattern.MatchString(e.Name) {
			dirs = append(dirs, e.Name)
		}
	}
	if len(dirs) == 0 && slices.ContainsFunc(entries, func(e Entry) bool { return filePattern.MatchString(e.Name) }) {
		dirs = []string{""}
	}
	for _, dir := range dirs {
		b, err := load(ctx, t, dir)
		if err != nil {
			return nil, err
		}
		if b != nil {
			backups = append(backups, b)
		}
	}
	slices.SortFunc(backups, func(a, b *Backup) int {
		return cmp.Or(cmp.Compare(a.began(), b.began()), a.From.Compare(b.From), cmp.Compare(a.ID, b.ID))
	})
	return backups, nil
}

// began is the second in which a backup began, in idTimeLayout. It is known even if the manifest is not.
func (b *Backup) began() string {
	second, _, _ := strings.Cut(b.ID, "-")
	return second
}

// load reads the backup in a directory. It returns nil if there is none.
func load(ctx context.Context, t Target, dir string) (*Backup, error) {
	b := &Backup{Summary: Summary{ID: dir}, State: Damaged, target: t, dir: dir}
	data, err := t.Get(ctx, b.path(manifestName))
	if errors.Is(err, fs.ErrNotExist) {
		entries, listErr := t.List(ctx, dir)
		if listErr != nil || len(entries) == 0 {
			return nil, listErr
		}
		for _, e := range entries {
			if strings.HasPrefix(e.Name, unfinishedName) { // perhaps still under its temporary name
				b.State = Unfinished
			}
			if e.Modified.After(b.modified) {
				b.modified = e.Modified
			}
		}
		if b.State == Unfinished {
			return b, nil
		}
		data, err = t.Get(ctx, b.path(manifestName)) // it may have been finished meanwhile
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if err == nil {
		b.manifest, err = decodeManifest(data)
	}
	if err == nil && dir != "" && b.manifest.ID != dir {
		err = fmt.Errorf("it belongs to backup %s", b.manifest.ID)
	}
	if err != nil {
		b.Err = b.damaged(manifestName, err)
	} else {
		b.Summary, b.State = b.manifest.Summary, Complete
	}
	return b, nil
}

func (b *Backup) path(name string) string { return path.Join(b.dir, name) }

// damaged names the file whose contents, or absence, caused an error.
func (b *Backup) damaged(name string, cause error) error {
	location := b.target.Locate(b.path(name))
	switch {
	case errors.Is(cause, ErrNewerFormat):
		return fmt.Errorf("%s: %w", location, cause)
	case errors.Is(cause, fs.ErrNotExist):
		return fmt.Errorf("%w: %s is missing", ErrDamaged, location)
	}
	return fmt.Errorf("%w: %s: %w", ErrDamaged, location, cause)
}

// read passes a file's uncompressed contents to decode, but only if its checksum is right.
func (b *Backup) read(ctx context.Context, f file, decode func([]byte) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	data, err := b.target.Get(ctx, b.path(f.Name))
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case int64(len(data)) != f.Bytes:
		err = wrongSize(f, int64(len(data)))
	case checksum(data) != f.SHA256:
		err = errors.New("checksum mismatch")
	default:
		if data, err = decompress(data); err == nil {
			err = decode(data)
		}
	}
	if err != nil {
		return b.damaged(f.Name, err)
	}
	return nil
}

func wrongSize(f file, size int64) error {
	if size < f.Bytes {
		return fmt.Errorf("truncated to %d of %d bytes", size, f.Bytes)
	}
	return fmt.Errorf("has %d bytes, expected %d", size, f.Bytes)
}

// files returns a complete backup's files, in order and without the indexes. With an error it returns those that it
// could find.
func (b *Backup) files(ctx context.Context) (files []file, failed error) {
	for _, index := range b.manifest.Indexes {
		err := b.read(ctx, index, func(data []byte) error {
			listed, err := decodeIndex(data)
			if err == nil {
				files = append(files, listed...)
			}
			return err
		})
		if failed = errors.Join(failed, err); err != nil && !errors.Is(err, ErrDamaged) {
			return nil, err
		}
	}
	return append(files, b.manifest.Files...), failed
}
