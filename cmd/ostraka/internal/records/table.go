package records

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// table decodes the rows of a CSV or TSV file.
type table struct {
	*Reader
	// delimiters are those that the file may have, the likeliest first.
	delimiters []byte
	splitter   splitter
	dialect    Dialect

	// names is the header, or nil. exported: it is that of an export.
	names    []string
	exported bool
	columns  columns
	// width bounds the cells of a row that are not empty; 0: any number.
	width int
	// rows counts the records so far. totalLine is the line of the last one, if its key looks like a total's.
	rows, totalLine int64
}

func newTable(r *Reader) *table {
	t := &table{Reader: r, splitter: splitter{trim: r.o.TrimSpace, max: r.o.LineBytesMax}}
	switch {
	case r.o.Delimiter != 0:
		t.delimiters = []byte{r.o.Delimiter}
	case r.o.Dialect != "":
		t.delimiters = []byte{'\t'}
	case r.o.Format == TSV:
		t.delimiters = []byte("\t,;|")
	default:
		t.delimiters = []byte(",;\t|")
	}
	t.useDelimiter(t.delimiters[0])
	return t
}

func (t *table) useDelimiter(delimiter byte) {
	t.splitter.delimiter = delimiter
	if delimiter == '\t' && (t.o.Format == TSV || t.o.Dialect != "") {
		t.useDialect(t.o.Dialect)
	} else {
		t.useDialect(Quoted)
	}
}

func (t *table) useDialect(d Dialect) { t.dialect, t.splitter.quotes = d, d == Quoted }

func (t *table) next() (Record, error) {
	cells, err := t.splitter.split(t.in.line)
	if errors.Is(err, io.EOF) && t.totalLine > 0 {
		t.line = t.totalLine
		t.warnOnce("total", "the last row looks like a total, and is imported like any other")
	}
	if err != nil {
		return Record{}, err
	}
	if t.isBlank(cells) || t.isRepeatedHeader(cells) {
		return Record{}, errNoRecord
	}
	if t.dialect == "" {
		if err := t.checkQuotes(cells); err != nil {
			return Record{}, err
		}
	}
	if t.width > 0 && len(cells) > t.width && filled(cells[t.width:]) > 0 { // spreadsheets leave empty ones behind
		return Record{}, t.tooWide(len(cells))
	}
	record, err := t.record(cells)
	if err == nil {
		t.checkRecord(record)
	}
	return record, err
}

func (t *table) isBlank(cells [][]byte) bool {
	// In an export, white space can be a key.
	return filled(cells) == 0 && !(t.exported && len(cells) == t.width && len(cells[0]) > 0)
}

// isRepeatedHeader recognizes the header of a second export that was appended. In other files the row may be a record.
func (t *table) isRepeatedHeader(cells [][]byte) bool {
	same := func(cell []byte, name string) bool { return string(bytes.TrimPrefix(cell, []byte(utf8BOM))) == name }
	if !slices.EqualFunc(cells, t.names, same) {
		return false
	}
	if key := t.columns.key; key.plain >= 0 && key.coded >= 0 { // no record has both
		return true
	}
	t.warnOnce("repeated header", "the row equals the header, and is imported like any other")
	return false
}

func (t *table) tooWide(cells int) error {
	cause := "is there an unquoted delimiter in a value?"
	switch {
	case bytes.ContainsRune(content(t.splitter.raw), '\r'):
		cause = "does the file mix CR and LF line ends?"
	case t.o.NoHeader:
		cause += " If not, choose columns with --key-column and --value-column"
	}
	return fmt.Errorf("%d columns, expected %d: %s", cells, t.width, cause)
}

func (t *table) record(cells [][]byte) (r Record, err error) {
	c := t.columns
	if r.Key, err = t.part(cells, c.key); err != nil {
		return Record{}, fmt.Errorf("key: %w", err)
	}
	if r.Value, err = t.part(cells, c.value); err != nil {
		return Record{}, fmt.Errorf("value: %w", err)
	}
	if c.ttl >= 0 && c.ttl < len(cells) {
		if r.TTL, err = parseTTL(string(cells[c.ttl]), t.o.TTLUnit, true); err != nil {
			return Record{}, err
		}
	}
	if c.lease != noColumn {
		if r.Lease, err = t.part(cells, c.lease); err != nil && !errors.Is(err, ErrMissing) {
			return Record{}, fmt.Errorf("lease: %w", err)
		}
	}
	if len(r.Lease) == 0 {
		r.Lease = nil
	}
	return r, nil
}

// part copies a part of a record out of a row: from the base64 column if that is filled, else from the plain one.
func (t *table) part(cells [][]byte, c column) ([]byte, error) {
	if c.plain == wholeLine {
		return bytes.Clone(content(t.splitter.raw)), t.checkUTF8(t.splitter.raw)
	}
	required := c.plain
	if required == absent {
		required = c.coded
	}
	if required >= len(cells) {
		row := Excerpt(content(t.splitter.raw))
		return nil, fmt.Errorf("%w: the row %s has no column %d", ErrMissing, row, required+1)
	}
	if c.coded == absent || c.coded >= len(cells) || len(cells[c.coded]) == 0 && c.plain != absent {
		return t.text(cells[c.plain]), t.checkUTF8(cells[c.plain])
	}
	if c.plain != absent && len(cells[c.plain]) > 0 {
		return nil, fmt.Errorf("given twice, in columns %d and %d", c.plain+1, c.coded+1)
	}
	return decodeBase64(bytes.TrimPrefix(cells[c.coded], []byte(textMark)))
}

// text copies a cell, with its escapes replaced if the dialect has any.
func (t *table) text(cell []byte) []byte {
	if t.dialect == Quoted || t.dialect == Raw {
		return append([]byte{}, cell...)
	}
	text := unescapeTSV(cell)
	if t.dialect == "" && len(text) < len(cell) {
		t.warnOnce("escapes", `backslashes are read as escapes (\t, \n, \r, \\), here in %s; to keep them `+
			"as written add --tsv-dialect raw, or confirm with --tsv-dialect escaped", Excerpt(cell))
	}
	return text
}

// isQuoted reports whether a cell is one that a spreadsheet could have quoted.
func isQuoted(cell []byte) bool {
	if len(cell) < 2 || cell[0] != '"' || cell[len(cell)-1] != '"' {
		return false
	}
	inner := cell[1 : len(cell)-1]
	return bytes.Count(inner, []byte(`"`)) == 2*bytes.Count(inner, []byte(`""`))
}

// checkQuotes looks for a spreadsheet's quoting in a TSV file of unknown dialect. Quotes around doubled quotes, a tab
// or a line break are all but proof of it. Other quotes may well be part of the data, as around a JSON string.
func (t *table) checkQuotes(cells [][]byte) error {
	const hint = `add --tsv-dialect quoted (the same as --format csv --delimiter '\t') if a spreadsheet saved ` +
		"the file, or --tsv-dialect raw to keep the quotes"
	if i := slices.IndexFunc(cells, opensQuote); i >= 0 && t.quoteIsClosedLater(len(cells)) {
		return fileErrorf(hint, "the cell %s is quoted and goes on after a tab or line break", Excerpt(cells[i]))
	}
	for _, i := range []int{t.columns.key.plain, t.columns.value.plain} {
		if i < 0 || i >= len(cells) || !bytes.HasPrefix(cells[i], []byte(`"`)) {
			continue
		}
		if isQuoted(cells[i]) && bytes.Count(cells[i], []byte(`"`)) > 2 {
			return fileErrorf(hint, "the cell %s is quoted as a spreadsheet does it", Excerpt(cells[i]))
		}
		t.warnOnce("quotes", "the cell %s is stored with its quotes; %s", Excerpt(cells[i]), hint)
	}
	return nil
}

func opensQuote(cell []byte) bool {
	return bytes.HasPrefix(cell, []byte(`"`)) && bytes.Count(cell, []byte(`"`))%2 == 1
}

// quoteIsClosedLater reports whether the current row, with the lines after it, is also a valid row in the Quoted
// dialect, and a different one.
func (t *table) quoteIsClosedLater(cells int) bool {
	lines, rest := 0, peeker{in: t.in}
	trial := splitter{delimiter: '\t', quotes: true, max: t.splitter.max}
	row, err := trial.split(func() ([]byte, error) {
		if lines++; lines == 1 {
			return t.splitter.raw, nil
		}
		return rest.line()
	})
	return err == nil && (lines > 1 || len(row) < cells) && (t.width == 0 || len(row) <= t.width)
}

// checkRecord warns of a record that suggests that the file is laid out otherwise than it is read.
func (t *table) checkRecord(r Record) {
	t.rows++
	if row := content(t.splitter.raw); bytes.IndexByte(row, '\r') >= 0 && bytes.IndexByte(row, '"') < 0 {
		t.warnOnce("CR", "a carriage return is read as data, since the first line ends in LF; "+
			`if it ends lines here, convert the file with tr '\r' '\n'`)
	}
	t.totalLine = 0
	isTotal := func(word string) bool { return len(word) == len(r.Key) && strings.EqualFold(word, string(r.Key)) }
	if t.rows > 1 && !t.exported && slices.ContainsFunc([]string{"total", "totals", "grand total", "sum"}, isTotal) {
		t.totalLine = t.line
	}
	if t.rows > 1 || !t.o.NoHeader && !t.numbered() {
		return
	}
	if fold(Excerpt(r.Key)) == nameKey && fold(Excerpt(r.Value)) == nameValue {
		t.warnOnce("header as data", "the row looks like a header, and is imported like any other")
	}
	if i := bytes.IndexAny(r.Key, ";\t"); i >= 0 && len(t.delimiters) > 1 && t.dialect == Quoted {
		t.warnOnce("delimiter", "the key %s contains %q; if that is the delimiter, add --delimiter %[2]q",
			Excerpt(r.Key), r.Key[i])
	}
}
