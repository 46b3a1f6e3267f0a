package disk

import "golang.org/x/sys/unix"

// Datasync implements File.
func (f osFile) Datasync() error {
	for {
		err := unix.Fdatasync(int(f.Fd()))
		if err != unix.EINTR {
			return f.failed("fdatasync", err)
		}
	}
}

// StartSync implements File.
func (f osFile) StartSync(offset, bytes int64) {
	// Where this is not supported, the next Sync does all the work.
	_ = unix.SyncFileRange(int(f.Fd()), offset, bytes, unix.SYNC_FILE_RANGE_WRITE)
}

// Preallocate implements File. A filesystem that can't reserve room only gets the length.
func (f osFile) Preallocate(size int64) error {
	for {
		switch err := unix.Fallocate(int(f.Fd()), 0, 0, size); err {
		case unix.EINTR:
		case unix.EOPNOTSUPP:
			return f.lengthen(size)
		default:
			return f.failed("fallocate", err)
		}
	}
}
