package records

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// This file finds out how a table is laid out: its delimiter, and which row is its header.

const hintColumns = "choose columns with --key-column and --value-column, add --no-header if the first line is data, " +
	"or name the separator with --delimiter"

// header is a row that has the columns that the options ask for.
type header struct {
	// offset is the row's place in the input's buffer.
	offset    int
	delimiter byte
	// names are trimmed; padded: some needed it.
	names   []string
	padded  bool
	columns columns
}

// start consumes everything before the first record.
func (t *table) start() error {
	t.readSepLine()
	if t.o.NoHeader {
		return t.startWithoutHeader()
	}
	h, err := t.findHeader()
	if errors.Is(err, errNoRecord) {
		return nil
	}
	if err != nil {
		return err
	}
	t.useDelimiter(h.delimiter)
	if above := bytes.Trim(t.in.consume(h.offset), " \t\r\n\""+string(h.delimiter)); len(above) > 0 {
		t.line = t.in.nextLineNumber()
		t.warnOnce("title", "this is the header; what is above it is not imported (%s)", Excerpt(above))
	}
	t.line = t.in.nextLineNumber()
	cells, err := t.splitter.split(t.in.line)
	if err != nil {
		return fileErrorf("check the header, or raise --line-bytes-max", "line %d, the header: %v", t.line, err)
	}
	t.names, t.columns, t.width = h.names, h.columns, len(h.names)
	t.exported = slices.Equal(h.names, exportHeader)
	switch {
	case t.o.Dialect != "" || h.delimiter != '\t':
	case t.o.Format == TSV && slices.ContainsFunc(cells, isQuoted):
		t.useDialect(Quoted)
	case !t.exported || t.o.Delimiter != 0 && t.o.Format != TSV || bytes.ContainsRune(t.splitter.raw, '"'):
	case bytes.ContainsRune(t.splitter.raw, '\r'): // an export, but something has saved it again
		t.useDialect("")
	default:
		t.useDialect(Escaped)
	}
	if h.padded && !t.o.TrimSpace {
		t.warnOnce("spaces", "the header has spaces around its names; spaces around keys and values are kept, "+
			"unless you add --trim-space")
	}
	t.warnOfUnread(h.names, h.columns)
	if t.numbered() {
		return t.checkNumberedHeader()
	}
	return nil
}

// sepLine is Excel's way to name the delimiter. Saved again, it may be quoted or padded with empty cells.
var sepLine = regexp.MustCompile(`^"?(?i:sep)=(\\t|.)"?[,;\t ]*$`)

func (t *table) readSepLine() {
	p := peeker{in: t.in}
	line, _ := p.line()
	match := sepLine.FindSubmatch(content(line))
	if match == nil {
		return
	}
	if delimiter := unescapeTSV(match[1])[0]; validDelimiter(delimiter) {
		t.delimiters = []byte{cmp.Or(t.o.Delimiter, delimiter)}
		t.in.consume(p.offset)
	}
}

// numbered: both columns are chosen by number, so no name tells a header from a record.
func (t *table) numbered() bool {
	_, key := columnNumber(t.o.KeyColumn)
	_, value := columnNumber(t.o.ValueColumn)
	return key && value
}

// peekRow splits the row at an offset without consuming it, and returns the offset of the next. nil: it is malformed.
func (t *table) peekRow(offset int, delimiter byte) (cells [][]byte, next int) {
	t.useDelimiter(delimiter)
	p := peeker{t.in, offset}
	trial := splitter{delimiter: delimiter, quotes: t.splitter.quotes, trim: t.o.TrimSpace, max: lookaheadBytes}
	cells, _ = trial.split(p.line)
	return cells, p.offset
}

// notHeader says why a row is not the header.
type notHeader struct {
	// missing is the first column that it lacks; found and filled count the wanted columns it has, and its cells.
	missing       string
	found, filled int
}

func (e *notHeader) Error() string { return fmt.Sprintf("no column %q", e.missing) }

// findHeader returns the first row that can be the header. Errors: a *FileError; errNoRecord for a blank input.
func (t *table) findHeader() (header, error) {
	var closest *notHeader
	var closestText string
	for offset, line := range t.in.firstLines() {
		text := Excerpt(line)
		h, err := t.headerAt(offset)
		not, ok := errors.AsType[*notHeader](err)
		if !ok {
			return h, err
		}
		if not.filled > 0 && (closest == nil || not.found > closest.found || closest.filled < 2 && not.filled >= 2) {
			closest, closestText = not, text
		}
		if t.numbered() && not.filled >= 2 { // not a title
			break
		}
	}
	switch {
	case closest == nil && t.in.err != nil && len(bytes.Trim(t.in.buf, " \r\n"+string(t.delimiters))) == 0:
		return header{}, errNoRecord
	case closest == nil:
		return header{}, usageErrorf(hintColumns, "no header in the first %d lines or %d bytes",
			lookaheadLines, lookaheadBytes)
	case t.o.Format == Detect && closest.filled < 2:
		return header{}, usageErrorf("name it with --format jsonl, json, csv or tsv",
			"unknown format: the input begins with %s", closestText)
	}
	return header{}, usageErrorf(hintColumns, "%v in the header %s", closest, closestText)
}

// headerAt tries a row as the header, with each possible delimiter. Errors: *notHeader, *FileError.
func (t *table) headerAt(offset int) (header, error) {
	closest := &notHeader{missing: cmp.Or(t.o.KeyColumn, nameKey)}
	for _, delimiter := range t.delimiters {
		cells, next := t.peekRow(offset, delimiter)
		if cells == nil {
			closest.filled = max(closest.filled, 1)
			continue
		}
		if filled(cells) == 0 {
			return header{}, &notHeader{}
		}
		h := header{offset: offset, delimiter: delimiter}
		for _, cell := range cells {
			name := strings.TrimSpace(string(cell))
			h.names, h.padded = append(h.names, name), h.padded || len(name) < len(cell)
		}
		var err error
		h.columns, err = t.findColumns(h.names, true)
		not := t.lacks(h.columns)
		if errors.Is(err, errDuplicate) {
			return h, usageErrorf("choose one by its number with --key-column, --value-column or --ttl-column, "+
				"or rename the others", "%v", err)
		}
		if not == nil && t.numbered() && t.isTitle(cells, next, delimiter) {
			return header{}, &notHeader{missing: t.o.ValueColumn, filled: 1}
		}
		if not == nil {
			return h, nil
		}
		if not.filled = filled(cells); not.found > closest.found || not.filled > closest.filled {
			closest = not
		}
	}
	return header{}, closest
}

// lacks returns nil if all columns that are required were found.
func (t *table) lacks(c columns) *notHeader {
	switch {
	case c.key == noColumn && c.value == noColumn:
		return &notHeader{missing: cmp.Or(t.o.KeyColumn, nameKey)}
	case c.key == noColumn:
		return &notHeader{missing: cmp.Or(t.o.KeyColumn, nameKey), found: 1}
	case c.value == noColumn:
		return &notHeader{missing: cmp.Or(t.o.ValueColumn, nameValue), found: 1}
	case c.ttl == absent && t.o.TTLColumn != "":
		return &notHeader{missing: t.o.TTLColumn, found: 2}
	}
	return nil
}

// isTitle recognizes a title that a spreadsheet has padded to the table's width: one cell, above an empty row.
func (t *table) isTitle(cells [][]byte, next int, delimiter byte) bool {
	if len(cells) < 2 || filled(cells[1:]) > 0 {
		return false
	}
	below, _ := t.peekRow(next, delimiter)
	return below != nil && filled(below) == 0
}

// checkNumberedHeader deals with a header that may as well be a record.
func (t *table) checkNumberedHeader() error {
	text := Excerpt(content(t.splitter.raw))
	for _, chosen := range []string{t.o.KeyColumn, t.o.ValueColumn} {
		byNumber, _ := columnNumber(chosen)
		byName := slices.Index(t.names, chosen)
		if byName >= 0 && byName != byNumber && byNumber < len(t.names) && !countsFromZero(t.names) {
			return usageErrorf(fmt.Sprintf("add --no-header if the line is data, or --no-header --skip-lines %d "+
				"if it is a header and you mean the column's number", t.line),
				"column %s is ambiguous: it is a number, and the name of column %d in line %d, %s",
				chosen, byName+1, t.line, text)
		}
	}
	if key := t.columns.key.plain; key < 0 || fold(t.names[key]) != nameKey {
		t.warnOnce("header", "%s is taken as the header and not imported; if it is data, add --no-header", text)
	}
	return nil
}

// countsFromZero recognizes the header that pandas gives unnamed columns: 0,1,2, after an empty name for the index.
func countsFromZero(names []string) bool {
	if names[0] == "" {
		names = names[1:]
	}
	for i, name := range names {
		if name != strconv.Itoa(i) {
			return false
		}
	}
	return true
}

func (t *table) startWithoutHeader() error {
	t.columns = columns{key: noColumn, value: noColumn, lease: noColumn, ttl: absent}
	for _, c := range []struct {
		place *int
		name  string
	}{
		{&t.columns.key.plain, cmp.Or(t.o.KeyColumn, "1")},
		{&t.columns.value.plain, cmp.Or(t.o.ValueColumn, "2")},
		{&t.columns.ttl, cmp.Or(t.o.TTLColumn, "0")},
	} {
		var ok bool
		if *c.place, ok = columnNumber(c.name); !ok {
			return usageErrorf("give the column's number, counted from 1, or leave out --no-header",
				"there is no header in which to look up column %q", c.name)
		}
	}
	if t.o.KeyColumn == "" && t.o.ValueColumn == "" {
		t.width = max(2, t.columns.ttl+1)
	}
	t.useDelimiter(t.guessDelimiter())
	t.line = t.in.nextLineNumber()
	if d := t.splitter.delimiter; d != t.delimiters[0] {
		t.warnOnce("delimiter", "the delimiter is taken to be %q; confirm or change it with --delimiter", d)
	}
	return nil
}

// guessDelimiter returns the first delimiter that splits one of the first rows, if the columns need any.
func (t *table) guessDelimiter() byte {
	if max(t.columns.key.plain, t.columns.value.plain) > 0 && len(t.delimiters) > 1 {
		for offset := range t.in.firstLines() {
			for _, delimiter := range t.delimiters {
				if cells, _ := t.peekRow(offset, delimiter); len(cells) >= 2 {
					return delimiter
				}
			}
		}
	}
	return t.delimiters[0]
}
