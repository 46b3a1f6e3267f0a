package disk

import "golang.org/x/sys/unix"

// Datasync implements File. On macOS fsync leaves the data in the drive's cache, and only F_FULLFSYNC flushes that.
// os.File.Sync issues F_FULLFSYNC, and falls back to fsync only where the file system lacks it, as SMB does. bbolt
// syncs through os.File.Sync too.
func (f osFile) Datasync() error { return f.Sync() }

// StartSync implements File. macOS can't start writing a range, so the next Sync does all the work.
func (osFile) StartSync(_, _ int64) {}

// Preallocate implements File. A file system that can't reserve space only gets the length.
func (f osFile) Preallocate(size int64) error {
	var stat unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &stat); err != nil {
		return f.failed("fstat", err)
	}
	// F_PREALLOCATE counts from the end of what is allocated, and leaves the length alone.
	const blockBytes = 512
	missing := unix.Fstore_t{Flags: unix.F_ALLOCATEALL, Posmode: unix.F_PEOFPOSMODE,
		Length: size - stat.Blocks*blockBytes}
	for missing.Length > 0 {
		switch err := unix.FcntlFstore(f.Fd(), unix.F_PREALLOCATE, &missing); err {
		case unix.EINTR:
		case nil, unix.ENOTSUP:
			return f.lengthen(size)
		default:
			return f.failed("preallocate", err)
		}
	}
	return f.lengthen(size)
}
