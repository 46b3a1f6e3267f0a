package records

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"unicode/utf8"
)

// shape is what the values at the top level of a JSON input are.
type shape int

const (
	// shapeLines: records, one per line.
	shapeLines shape = iota
	// shapeRecords: records or arrays of records, laid out in any way.
	shapeRecords
	// shapeMap: objects that map keys to values.
	shapeMap
	// shapeEtcd: the output of `etcdctl get -w json`, {"header":{…},"kvs":[…],"count":2}.
	shapeEtcd
)

var commentLine = regexp.MustCompile("^\\s*(//|#|```)")

func newJSONDecoder(r *Reader) (decoder, error) {
	if commentLine.Match(r.in.head()) {
		for offset, line := range r.in.firstLines() {
			if !commentLine.Match(line) {
				r.warnOnce("title", "what is above the JSON is not imported (%s)", Excerpt(r.in.consume(offset)))
				break
			}
		}
	}
	s, err := r.detectShape()
	if s == shapeLines {
		return &jsonLines{objects: objects{Reader: r}}, err
	}
	return &document{objects: objects{Reader: r}, shape: s}, err
}

// survey is what the members of an input's first object suggest.
type survey struct {
	// record: there is a member for a record's key or value. others counts the members that no export has.
	record bool
	others int
	etcd   bool
	// wrapped is a member that holds an array of records.
	wrapped string
}

var (
	etcdHeader    = regexp.MustCompile(`^\{[^{}]*"(cluster_id|raft_term)"`)
	etcdPairs     = regexp.MustCompile(`^\[\s*\{[^{}]*"(create|mod)_revision"`)
	recordsInside = regexp.MustCompile(`^\[\s*\{[^{}]*"(?i:key)(_base64)?"\s*:`)
)

func (s *survey) add(name string, value []byte) {
	value = value[:min(len(value), readBytes)]
	switch folded := fold(name); {
	case slices.Contains([]string{"key", "value", "keybase64", "valuebase64"}, folded):
		s.record = true
	case name == "header" && etcdHeader.Match(value), name == "kvs" && etcdPairs.Match(value):
		s.etcd = true
	case value[0] == '[' && recordsInside.Match(value):
		s.wrapped = name
	case !slices.Contains(exportHeader, name):
		s.others++
	}
}

// detectShape looks at the first value. An object is looked at up to the size of the largest record.
func (r *Reader) detectShape() (shape, error) {
	const hintMap = "if its members are the keys to import, add --format json-object"
	w := walker{in: r.in, limit: max(r.o.LineBytesMax, lookaheadBytes)}
	switch {
	case r.o.Format == JSONObject:
		return shapeMap, nil
	case w.take('['):
		return shapeRecords, nil
	case !w.take('{'):
		return shapeLines, nil
	}
	start, chosen := w.at, r.o.KeyColumn != "" || r.o.ValueColumn != ""
	var s survey
	for name, value := range w.members() {
		if s.add(name, value); s.etcd && !s.record && !chosen {
			return shapeEtcd, nil
		}
	}
	if w.closed {
		w.lastName = w.at
	}
	records := shapeLines
	if w.lastName > start && bytes.ContainsAny(r.in.buf[start:w.lastName], "\r\n") {
		records = shapeRecords
	}
	// alone waits for a pipe's next line, so it is only asked where the answer matters.
	alone := func() bool { return w.closed && w.peek() == 0 || !w.closed && (records != shapeLines || w.peek() == 0) }
	switch {
	case chosen:
	case s.record:
		if r.o.Format == JSON && s.others > 0 && alone() {
			r.warnOnce("map", "the object is read as one record, since it has a member named key or value; %s", hintMap)
		}
	case !alone():
	case s.wrapped != "":
		name := Excerpt(s.wrapped)
		return 0, fileErrorf(fmt.Sprintf("extract them with jq '.[%s]' FILE | ostraka import -; or, %s", name, hintMap),
			"the records seem to be inside the member %s", name)
	case r.o.Format == JSONLines:
		return 0, fileErrorf("choose members with --key-column and --value-column; or, "+hintMap,
			`the input is a single JSON object without "key" and "value"`)
	default:
		return shapeMap, nil
	}
	return records, nil
}

// document decodes JSON that is not one record per line. It streams: only one record is in memory. A syntax error is
// final, since nothing tells where the next record begins.
type document struct {
	objects
	shape shape
	// open holds the closing brackets of the containers that the position is in, outermost first.
	open []byte
	// afterItem: a comma or a closing bracket comes next.
	afterItem bool
	// items counts the records so far, good or bad: a line may hold all of them.
	items int64
}

func (d *document) next() (Record, error) {
	b, err := d.peek()
	if err != nil {
		return Record{}, err
	}
	d.line = d.in.nextLineNumber()
	depth := len(d.open)
	switch {
	case depth > 0 && b == d.open[depth-1]:
		d.open, d.afterItem = d.open[:depth-1], true
	case depth > 0 && d.afterItem && b == ',':
		d.afterItem = false
	case depth > 0 && d.afterItem:
		return Record{}, d.unexpected(fmt.Sprintf("a comma or %c", d.open[depth-1]))
	case depth == 0 && b == '[' && d.shape == shapeRecords:
		d.open, d.afterItem = append(d.open, ']'), false
	case depth == 0 && b == '{' && d.shape != shapeRecords:
		d.open, d.afterItem = append(d.open, '}'), false
	case depth == 0 && b != '{':
		return Record{}, d.unexpected("a JSON object")
	case depth > 0 && d.open[depth-1] == '}':
		return d.member()
	default:
		return d.element()
	}
	d.in.consume(1)
	return Record{}, errNoRecord
}

// peek consumes white space and returns the next byte. Errors: io.EOF at the top level only.
func (d *document) peek() (byte, error) {
	for d.in.has(1) {
		rest := bytes.TrimLeft(d.in.buf, jsonSpace)
		if d.in.consume(len(d.in.buf) - len(rest)); len(rest) > 0 {
			return rest[0], nil
		}
	}
	if len(d.open) == 0 && d.in.failure() == nil {
		return 0, io.EOF
	}
	return 0, d.truncated()
}

const (
	hintSyntax = "correct the file; `jq empty FILE` checks its syntax"
	hintEtcd   = "import the output of: etcdctl get --prefix '' -w json"
)

func (d *document) truncated() error {
	if err := d.in.failure(); err != nil {
		return err
	}
	return fileErrorf("check that the file is complete", "the JSON is truncated, or lacks a closing bracket")
}

func (d *document) unexpected(want string) error {
	return fileErrorf(hintSyntax, "invalid JSON: expected %s, found %s", want, Excerpt(d.in.buf))
}

// value consumes a valid value. One that spans lines is compacted, so that indentation changes nothing that is stored.
// One over the limit is consumed too, but not kept.
func (d *document) value() ([]byte, error) {
	if _, err := d.peek(); err != nil {
		return nil, err
	}
	d.afterItem = true
	var s valueScanner
	held, dropped := 0, 0
	for ended := false; !ended; {
		if held > d.in.max {
			dropped, held = dropped+len(d.in.consume(held)), 0
		}
		if !d.in.has(held + 1) {
			return nil, d.truncated()
		}
		var n int
		n, ended = s.scan(d.in.buf[held:])
		held += n
	}
	text := d.in.consume(held)
	if dropped+held > d.in.max {
		return nil, d.in.tooLong(dropped + held)
	}
	if err := checkSyntax(text); err != nil {
		return nil, fileErrorf(hintSyntax, "%v", err)
	}
	if !bytes.ContainsAny(text, "\r\n") {
		return text, nil
	}
	var compact bytes.Buffer
	err := json.Compact(&compact, text)
	return compact.Bytes(), err
}

// element decodes a record.
func (d *document) element() (r Record, err error) {
	d.items++
	object, err := d.value()
	if err == nil {
		r, err = d.record(object, d.shape == shapeEtcd)
	}
	if err == nil && len(r.Key) == 0 {
		err = errEmptyKey
	}
	if err != nil {
		return Record{}, fmt.Errorf("record %d: %w", d.items, err)
	}
	return r, nil
}

// member decodes a member of a top-level object.
func (d *document) member() (Record, error) {
	if d.in.buf[0] != '"' {
		return Record{}, d.unexpected("a name in quotes")
	}
	name, nameErr := d.value()
	if nameErr == nil {
		name, nameErr = utf8TextOf(name)
	} else if !errors.Is(nameErr, ErrLineTooLong) {
		return Record{}, nameErr
	}
	if b, err := d.peek(); err != nil {
		return Record{}, err
	} else if b != ':' {
		return Record{}, d.unexpected("a colon")
	}
	d.in.consume(1)
	if d.shape == shapeEtcd {
		return Record{}, d.etcdMember(string(name))
	}
	value, err := d.value()
	switch {
	case err != nil:
	case nameErr != nil:
		return Record{}, nameErr
	case isNull(value):
		err = errors.New("the value is null")
	default:
		value, err = utf8TextOf(value)
	}
	if err != nil {
		return Record{}, fmt.Errorf("key %s: %w", Excerpt(name), err)
	}
	return Record{Key: name, Value: value}, nil
}

// etcdMember enters the array of pairs, and passes over any other value.
func (d *document) etcdMember(name string) error {
	if b, _ := d.peek(); name == "kvs" && b == '[' {
		d.in.consume(1)
		d.open, d.afterItem = append(d.open, ']'), false
		return errNoRecord
	}
	value, err := d.value()
	switch {
	case err != nil:
		return err
	case name == "more" && string(value) == "true":
		d.warnOnce("more", "etcdctl left out keys beyond its --limit, so the file is not the whole range")
	case !slices.Contains([]string{"header", "kvs", "more", "count"}, name):
		return fileErrorf(hintEtcd,
			"this is etcd's JSON, but not the result of a get: it has the member %s", Excerpt(name))
	}
	return errNoRecord
}

func utf8TextOf(value []byte) ([]byte, error) {
	if !utf8.Valid(value) {
		return nil, errNotUTF8
	}
	return textOf(value)
}
