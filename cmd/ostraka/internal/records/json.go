package records

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// jsonLines decodes one object per line. A bad line does not affect the next.
type jsonLines struct {
	objects
	// begun: there has been a good record.
	begun bool
}

func (d *jsonLines) next() (Record, error) {
	line, err := d.in.line()
	if err != nil {
		return Record{}, err
	}
	line = bytes.TrimPrefix(content(line), []byte(utf8BOM)) // of a second file that was appended
	trimmed := bytes.TrimSpace(line)
	if len(trimmed) == 0 {
		return Record{}, errNoRecord
	}
	if err := checkSyntax(line); err != nil {
		if !d.begun && string(trimmed) == "[" {
			return Record{}, fileErrorf("remove what is above it, or pass over that with --skip-lines",
				"a JSON array begins here, after other text")
		}
		return Record{}, err
	}
	record, err := d.record(line, false)
	d.begun = d.begun || err == nil
	return record, err
}

// checkSyntax validates one JSON value.
func checkSyntax(text []byte) error {
	if json.Valid(text) {
		return nil
	}
	return fmt.Errorf("invalid JSON in %s: %w", Excerpt(text), json.Unmarshal(text, new(json.RawMessage)))
}

// objects turns JSON objects into records.
type objects struct {
	*Reader
	// names are the members of the last object, and columns their meaning: the next one most likely has the same.
	names   []string
	columns columns
	// etcd: the names are those of a key-value pair of etcd.
	etcd bool
	// inDatabase and collection: they include those of a RedisLine.
	inDatabase, collection bool
}

// record decodes a valid JSON value. fromEtcd: it is known to be a key-value pair of etcd.
func (d *objects) record(object []byte, fromEtcd bool) (r Record, err error) {
	// encoding/json replaces bytes that are not UTF-8 with U+FFFD: a key would silently become another.
	if !utf8.Valid(object) {
		return Record{}, errNotUTF8
	}
	names, values, err := membersOf(object)
	if err != nil {
		return Record{}, err
	}
	if err := d.useNames(names); err != nil {
		return Record{}, err
	}
	c := d.columns
	if r.Key, err = d.part(object, values, c.key, cmp.Or(d.o.KeyColumn, nameKey)); err != nil {
		return Record{}, err
	}
	r.Value, err = d.part(object, values, c.value, cmp.Or(d.o.ValueColumn, nameValue))
	if (fromEtcd || d.etcd) && (err == nil || errors.Is(err, ErrMissing)) { // etcd omits an empty value
		return d.decodeEtcd(r, values, fromEtcd)
	}
	if err == nil && d.inDatabase || errors.Is(err, ErrMissing) && d.collection {
		err = decodeRedis(object, &r, err == nil)
	}
	if err != nil {
		return Record{}, err
	}
	if c.ttl != absent && !isNull(values[c.ttl]) {
		text, err := textOf(values[c.ttl])
		if err != nil {
			return Record{}, err
		}
		if r.TTL, err = parseTTL(string(text), d.o.TTLUnit, values[c.ttl][0] == '"'); err != nil {
			return Record{}, err
		}
	}
	if c.lease != noColumn {
		if r.Lease, err = d.part(object, values, c.lease, nameLease); err != nil && !errors.Is(err, ErrMissing) {
			return Record{}, err
		}
	}
	if len(r.Lease) == 0 {
		r.Lease = nil
	}
	return r, nil
}

func (d *objects) useNames(names []string) error {
	if d.names != nil && slices.Equal(names, d.names) {
		return nil
	}
	if name, ok := duplicate(names); ok { // one of the two would be lost
		return fmt.Errorf("the member %s is given twice", Excerpt(name))
	}
	c, err := d.findColumns(names, false)
	if err != nil {
		return err
	}
	has := func(name string) bool { return slices.Contains(names, name) }
	chosen := d.o.KeyColumn != "" || d.o.ValueColumn != ""
	d.names, d.columns, d.etcd = names, c, has("mod_revision") && !chosen
	d.inDatabase, d.collection = has(nameDatabase) && !chosen, isCollectionLine(names) && !chosen
	if c.key == noColumn {
		return nil
	}
	d.warnOfUnread(names, c)
	if c.ttl == absent && d.o.TTLColumn != "" {
		d.warnOnce("no ttl", "the record has no member %q, so it has no TTL of its own", d.o.TTLColumn)
	}
	if !chosen && c.value.plain >= 0 && (has("ModifyIndex") || has("flags") && len(names) == 3) {
		d.warnOnce("consul", "this looks like Consul's output, whose values are base64, and they are stored as "+
			"written; to decode them, rename the member to value_base64; to confirm, add --value-column value")
	}
	return nil
}

// decodeEtcd decodes the base64 of etcd's key and value. A pair that was taken out of etcdctl's output may have been
// decoded on the way, so unless certain is set the text has to bear it out.
func (d *objects) decodeEtcd(written Record, values [][]byte, certain bool) (Record, error) {
	if i := d.columns.lease.plain; i != absent && string(values[i]) != "0" {
		d.warnOnce("etcd lease", "the key has an etcd lease, whose TTL is not in the file; "+
			"such keys do not expire, unless --ttl gives all keys a TTL")
	}
	key, keyErr := decodeBase64(written.Key)
	value, valueErr := decodeBase64(written.Value)
	switch err := cmp.Or(keyErr, valueErr); {
	case certain:
		return Record{Key: key, Value: value}, err
	case err != nil:
		d.warnOnce("etcd plain", "the record has etcd's mod_revision but is not base64, so it is stored as written")
		return written, nil
	case !utf8.Valid(key):
		return Record{}, fileErrorf("import etcdctl's whole output, or take the text as written with "+
			"--key-column key --value-column value",
			"the record has etcd's mod_revision, and its key %s may or may not be base64", Excerpt(written.Key))
	}
	d.warnOnce("etcd", "the record has etcd's mod_revision, so its key and value are decoded from base64; "+
		"to store them as written, add --key-column key --value-column value")
	return Record{Key: key, Value: value}, nil
}

// part returns a part of a record from its plain or its base64 member. A member that is null is not there.
func (d *objects) part(object []byte, values [][]byte, c column, name string) ([]byte, error) {
	if c.plain == wholeLine {
		return bytes.Clone(object), nil
	}
	hasPlain := c.plain != absent && !isNull(values[c.plain])
	hasCoded := c.coded != absent && !isNull(values[c.coded])
	switch {
	case hasPlain && hasCoded:
		return nil, fmt.Errorf("both %q and %q are given", d.names[c.plain], d.names[c.coded])
	case hasPlain:
		return textOf(values[c.plain])
	case hasCoded:
		text, err := textOf(values[c.coded])
		if err != nil {
			return nil, err
		}
		return decodeBase64(text)
	}
	return nil, fmt.Errorf("%w: no %q in %s", ErrMissing, name, Excerpt(object))
}

// membersOf splits a valid JSON value, which must be an object, into its members.
func membersOf(object []byte) (names []string, values [][]byte, err error) {
	w := walker{in: &input{buf: object, err: errNoRecord}, limit: len(object)}
	if !w.take('{') {
		return nil, nil, fmt.Errorf("%s is not a JSON object", Excerpt(object))
	}
	for name, value := range w.members() {
		if len(names) == columnsMax {
			return nil, nil, errTooManyColumns
		}
		names, values = append(names, name), append(values, value)
	}
	return names, values, nil
}

func duplicate(names []string) (string, bool) {
	sorted := slices.Sorted(slices.Values(names))
	for i := 1; i < len(sorted); i++ {
		if sorted[i] == sorted[i-1] {
			return sorted[i], true
		}
	}
	return "", false
}

// MemberTwice returns a name that several members of a valid JSON object have, or "". encoding/json silently takes the
// last of them.
func MemberTwice(object []byte) string {
	names, _, _ := membersOf(object)
	name, _ := duplicate(names)
	return name
}

func isNull(value []byte) bool { return string(value) == "null" }

// textOf copies a valid JSON value: a string's text, and anything else as written, so numbers keep their digits.
func textOf(value []byte) ([]byte, error) {
	if value[0] != '"' {
		return bytes.Clone(value), nil
	}
	if bytes.IndexByte(value, '\\') < 0 {
		return bytes.Clone(value[1 : len(value)-1]), nil
	}
	var s string
	if err := json.Unmarshal(value, &s); err != nil {
		return nil, err
	}
	if strings.ContainsRune(s, utf8.RuneError) && hasLoneSurrogate(value) { // it silently became U+FFFD
		return nil, fmt.Errorf(`half of a surrogate pair in a \u escape of %s`, Excerpt(value))
	}
	return []byte(s), nil
}

// hasLoneSurrogate examines a valid JSON string.
func hasLoneSurrogate(s []byte) bool {
	escapeAt := func(i int) rune {
		if !bytes.HasPrefix(s[i:], []byte(`\u`)) {
			return 0
		}
		r, _ := strconv.ParseUint(string(s[i+2:i+6]), 16, 16)
		return rune(r)
	}
	for i := 0; i < len(s); i++ {
		if r := escapeAt(i); utf16.IsSurrogate(r) {
			if utf16.DecodeRune(r, escapeAt(i+6)) == utf8.RuneError {
				return true
			}
			i += len(`\ud83d\ude00`) - 1
		} else if s[i] == '\\' {
			i++
		}
	}
	return false
}
