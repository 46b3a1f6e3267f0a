package redis

import "encoding/binary"

// Rights are the prefixes of the key names that a program may read and write. They travel with it in the log, because
// a script's keys are known only when it runs. A nil *Rights allows everything.
type Rights struct{ Read, Write []string }

// Allows reports whether a key may be written, or else read.
func (r *Rights) Allows(key []byte, write bool) bool {
	if r == nil {
		return true
	}
	prefixes := r.Read
	if write {
		prefixes = r.Write
	}
	for _, prefix := range prefixes {
		if len(key) >= len(prefix) && string(key[:len(prefix)]) == prefix {
			return true
		}
	}
	return false
}

// Append appends the encoded rights to b: two counted lists of prefixes, or nothing if r is nil.
func (r *Rights) Append(b []byte) []byte {
	if r == nil {
		return b
	}
	for _, prefixes := range [][]string{r.Read, r.Write} {
		b = binary.AppendUvarint(b, uint64(len(prefixes)))
		for _, prefix := range prefixes {
			b = appendField(b, prefix)
		}
	}
	return b
}

// DecodeRights is the inverse of Append. It returns nil for no bytes.
func DecodeRights(b []byte) (*Rights, error) {
	if len(b) == 0 {
		return nil, nil
	}
	d := decoder{rest: b}
	rights := &Rights{Read: d.strings(), Write: d.strings()}
	if d.failed || len(d.rest) > 0 {
		return nil, ErrMalformed
	}
	return rights, nil
}

func (d *decoder) strings() (list []string) {
	for n := d.uvarint(); n > 0 && !d.failed; n-- {
		list = append(list, string(d.field()))
	}
	return list
}
