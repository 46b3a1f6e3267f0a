package client

import "bytes"

// Key is the range of one key.
func Key(key []byte) KeyRange { return KeyRange{Start: key, End: successor(key)} }

// clone is for what outlives the call that it was given to: the bytes are the caller's.
func (r KeyRange) clone() KeyRange {
	return KeyRange{Start: bytes.Clone(r.Start), End: bytes.Clone(r.End)}
}

func (r KeyRange) contains(key []byte) bool {
	return bytes.Compare(key, r.Start) >= 0 && (len(r.End) == 0 || bytes.Compare(key, r.End) < 0)
}
