package records

import (
	"bytes"
	"errors"
	"fmt"
	"io"
)

// ErrDelimiter is the error for a delimiter that can't be one.
var ErrDelimiter = usageErrorf(`for example --delimiter ';' or --delimiter '\t'`,
	"the delimiter must be one ASCII character other than a quote, a letter, a digit or a line end")

func validDelimiter(b byte) bool {
	letter := b|0x20 >= 'a' && b|0x20 <= 'z'
	digit := b >= '0' && b <= '9'
	return b != 0 && b < 0x80 && b != '"' && b != '\n' && b != '\r' && !letter && !digit
}

// splitter cuts a row into cells. encoding/csv is not used for three reasons: it turns "\r\n" inside quotes into "\n",
// which changes values; it has no bound on a record; and it reads ahead, which hides the position between two records.
//
//	            "                       "
//	cellStart ─────► quoted ◄────────────────► quoteSeen ──delimiter──► cellStart
//	    │ other                                    │ line end ─► row complete
//	    ▼                                          │ other ─► syntax error
//	 unquoted ──delimiter──► cellStart
//	    │ line end ─► row complete
type splitter struct {
	delimiter byte
	// quotes: cells may be quoted. trim: spaces around cells, outside of quotes, are dropped.
	quotes, trim bool
	// max bounds the bytes of a row.
	max int

	state splitState
	// raw is the row as written. text holds its cells one after the other, cell i in text[ends[i-1]:ends[i]).
	raw, text []byte
	ends      []int
	cells     [][]byte
}

type splitState int

const (
	cellStart splitState = iota
	unquoted
	quoted
	// quoteSeen: a quote inside quotes, which ends the cell or is the first of a doubled one.
	quoteSeen
)

// split reads the lines of one row and returns its cells, valid until the next call.
func (s *splitter) split(nextLine func() ([]byte, error)) ([][]byte, error) {
	s.state, s.raw, s.text, s.ends = cellStart, s.raw[:0], s.text[:0], s.ends[:0]
	for more := true; more; more = s.state == quoted {
		line, err := nextLine()
		switch {
		case errors.Is(err, io.EOF) && s.state == quoted:
			return nil, errors.New("a quoted cell has no closing quote")
		case err != nil:
			return nil, err
		case len(s.raw)+len(line) > s.max:
			return nil, fmt.Errorf("%w: over %d bytes; a closing quote may be missing", ErrLineTooLong, s.max)
		}
		s.raw = append(s.raw, line...)
		if err := s.feed(line); err != nil {
			return nil, err
		}
	}
	s.endCell()
	s.cells = s.cells[:0]
	from := 0
	for _, end := range s.ends {
		s.cells = append(s.cells, s.text[from:end:end])
		from = end
	}
	return s.cells, nil
}

// feed takes a line with its end. The row is complete unless the state is quoted afterwards.
func (s *splitter) feed(line []byte) error {
	body := content(line)
	for i, b := range body {
		switch {
		case s.state == quoted && b == '"':
			s.state = quoteSeen
		case s.state == quoted:
			s.text = append(s.text, b)
		case b == s.delimiter:
			if s.endCell(); len(s.ends) >= columnsMax {
				return errTooManyColumns
			}
		case s.trim && b == ' ' && s.state != unquoted:
		case s.state == cellStart && b == '"' && s.quotes:
			s.state = quoted
		case s.state == quoteSeen && b == '"' && body[i-1] == '"':
			s.text = append(s.text, b)
			s.state = quoted
		case s.state == quoteSeen:
			return fmt.Errorf("text after a closing quote, at byte %d of the line", i+1)
		default:
			s.text = append(s.text, b)
			s.state = unquoted
		}
	}
	if s.state == quoted {
		s.text = append(s.text, line[len(body):]...) // the line end is part of the cell
	}
	return nil
}

func (s *splitter) endCell() {
	if s.trim && s.state == unquoted { // the cell begins with something other than a space
		s.text = bytes.TrimRight(s.text, " ")
	}
	s.ends = append(s.ends, len(s.text))
	s.state = cellStart
}

// filled counts the cells that hold more than white space.
func filled(cells [][]byte) (n int) {
	for _, cell := range cells {
		if len(bytes.TrimSpace(cell)) > 0 {
			n++
		}
	}
	return n
}

var tsvUnescapes = map[byte]byte{'t': '\t', 'n': '\n', 'r': '\r', '\\': '\\'}

// unescapeTSV returns a copy of a cell with its escapes replaced. Any other backslash stands for itself.
func unescapeTSV(cell []byte) []byte {
	out := make([]byte, 0, len(cell))
	for i := 0; i < len(cell); i++ {
		b := cell[i]
		if b == '\\' && i+1 < len(cell) {
			if plain, ok := tsvUnescapes[cell[i+1]]; ok {
				b = plain
				i++
			}
		}
		out = append(out, b)
	}
	return out
}
