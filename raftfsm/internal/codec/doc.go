// Package codec reads and writes the msgpack of log entries and snapshots, field by field.
//
// It knows no format of its own. Decoding trusts no length in its input, and does not allocate by one.
package codec
