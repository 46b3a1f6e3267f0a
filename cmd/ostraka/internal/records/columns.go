package records

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// columnsMax bounds the cells of a row and the members of a record, and so the memory for indexing them.
const columnsMax = 1 << 16

var errTooManyColumns = fmt.Errorf("more than %d columns", columnsMax)

// Places other than an index into a row.
const (
	absent    = -1
	wholeLine = -2
)

// column is where a part of a record is, as text and as base64. A row uses one of the two.
type column struct{ plain, coded int }

var noColumn = column{absent, absent}

// columns are the places of a record's parts among the cells of a row, or the members of an object.
type columns struct {
	key, value, lease column
	ttl               int
}

// fold reduces a name to what identifies it: "TTL (ms)", "ttlMs" and "ttl_ms" are one name.
func fold(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || strings.ContainsRune("_-()\"\ufeff", r) {
			return -1
		}
		return unicode.ToLower(r)
	}, name)
}

// errDuplicate: a name that is needed is there several times.
var errDuplicate = errors.New("several columns are named")

// lookup returns the index of a name, or absent. An exact match wins over a folded one.
func lookup(names []string, name string) (int, error) {
	folded := fold(name)
	for _, matches := range []func(string) bool{
		func(n string) bool { return n == name },
		func(n string) bool { return folded != "" && fold(n) == folded },
	} {
		if i := slices.IndexFunc(names, matches); i >= 0 {
			if slices.ContainsFunc(names[i+1:], matches) {
				return absent, fmt.Errorf("%w %q", errDuplicate, name)
			}
			return i, nil
		}
	}
	return absent, nil
}

// columnNumber parses a column given by its number.
func columnNumber(name string) (index int, ok bool) {
	n, err := strconv.Atoi(name)
	if n == 0 {
		return wholeLine, err == nil
	}
	return n - 1, err == nil && n > 0
}

// findColumn finds a column by name or, if numbered, by number. Those that an export writes come with their base64
// counterparts.
func findColumn(names []string, name string, numbered bool) (c column, err error) {
	c = noColumn
	if name == "0" && !numbered {
		return column{wholeLine, absent}, nil
	}
	if c.plain, err = lookup(names, name); err != nil {
		return c, err
	}
	if i, ok := columnNumber(name); ok && numbered && c.plain == absent && i < len(names) {
		if c.plain = i; i >= 0 {
			name = names[i]
		}
	}
	if name = fold(name); name == nameKey || name == nameValue || name == nameLease {
		c.coded, err = lookup(names, name+base64Suffix)
	}
	return c, err
}

// findColumns finds what the options ask for in a header, or among an object's members. Errors: errDuplicate.
func (r *Reader) findColumns(names []string, numbered bool) (columns, error) {
	names = r.withoutIgnored(names)
	key, keyErr := findColumn(names, cmp.Or(r.o.KeyColumn, nameKey), numbered)
	value, valueErr := findColumn(names, cmp.Or(r.o.ValueColumn, nameValue), numbered)
	ttl, ttlErr := findColumn(names, cmp.Or(r.o.TTLColumn, nameTTL), numbered)
	lease, leaseErr := findColumn(names, nameLease, false)
	c := columns{key: key, value: value, ttl: max(ttl.plain, absent), lease: lease}
	if r.o.TTLColumn == "" && (c.ttl == key.plain || c.ttl == value.plain) {
		c.ttl = absent
	}
	// "lease" is an ordinary word. It names a key only in a file that is laid out as an export is.
	chosen := r.o.KeyColumn != "" || r.o.ValueColumn != ""
	exported := lease.coded != absent && key.coded != absent
	otherSpelling := slices.Contains(names, nameKey) && lease.coded == absent && !slices.Contains(names, nameLease)
	if !exported && (chosen || otherSpelling) {
		c.lease, leaseErr = noColumn, nil
	}
	return c, cmp.Or(keyErr, valueErr, ttlErr, leaseErr)
}

func (r *Reader) withoutIgnored(names []string) []string {
	names = slices.Clone(names)
	for i, name := range names {
		if slices.ContainsFunc(r.o.IgnoreColumns, func(ignored string) bool { return fold(ignored) == fold(name) }) {
			names[i] = ""
		}
	}
	return names
}

var looksLikeTTL = regexp.MustCompile(`^p?ttl|ttl(ms|s|sec|secs|seconds)?$|expir|timetolive|^exp$|^maxage|^lifetime`)

// warnOfUnread warns of columns that seem to say when a key expires, but are not read.
func (r *Reader) warnOfUnread(names []string, c columns) {
	used := []int{c.key.plain, c.value.plain, c.ttl, c.lease.plain}
	for i, name := range r.withoutIgnored(names) {
		switch {
		case slices.Contains(used, i):
		case looksLikeTTL.MatchString(fold(name)):
			r.warnOnce("ttl", "%s is not read; %s is. If it is a time to live, add --ttl-column %[1]s "+
				"and --ttl-unit s (or ms); if not, --ignore-column %[1]s", Excerpt(name), cmp.Or(r.o.TTLColumn, nameTTL))
		case fold(name) == nameLease:
			r.warnOnce("lease", "%s is not read, so no key is attached to a lease; confirm with --ignore-column %[1]s",
				Excerpt(name))
		}
	}
}

func decodeBase64(text []byte) ([]byte, error) {
	decoded, err := base64.StdEncoding.AppendDecode([]byte{}, text)
	if err != nil {
		return nil, fmt.Errorf("%s is not base64", Excerpt(text))
	}
	return decoded, nil
}

var (
	// decimal is bounded, since big.Rat would expand any exponent.
	decimal = regexp.MustCompile(`^[+-]?\d{1,30}(\.\d{0,30})?([eE][+-]?\d{1,3})?$`)
	// thousands is 60 to some, and 60000 to others.
	thousands = regexp.MustCompile(`^[1-9]\d{0,2}[.,]\d{3}$`)
)

const ttlMillisMax = math.MaxInt64 / int64(time.Millisecond)

// parseTTL reads a TTL however a spreadsheet or data frame wrote it: 60000, 60000.0, 6E+04. Empty is no TTL. Nothing is
// rounded. localized: the text may have a decimal comma or a thousands separator, which a JSON number can't.
func parseTTL(text string, unit time.Duration, localized bool) (time.Duration, error) {
	text = strings.TrimSpace(text)
	if text == "" {
		return 0, nil
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && n > 0 && n <= math.MaxInt64/int64(unit) {
		return time.Duration(n) * unit, nil
	}
	refuse := func(why string) (time.Duration, error) { return 0, fmt.Errorf("TTL %s %s", Excerpt(text), why) }
	number := strings.Replace(text, ",", ".", 1)
	switch {
	case localized && thousands.MatchString(text),
		strings.Contains(text, ",") && len(text)-strings.Index(text, ",") > 3:
		return refuse("is ambiguous: write it without a thousands separator")
	case !decimal.MatchString(number):
		return refuse("is not a number: write digits only, without a unit or separators")
	}
	ms, _ := new(big.Rat).SetString(number)
	ms.Mul(ms, big.NewRat(unit.Milliseconds(), 1))
	switch {
	case ms.Sign() <= 0:
		return refuse("is not positive: leave it empty for a key that does not expire")
	case !ms.IsInt():
		return refuse("is not a whole number of milliseconds")
	case ms.Cmp(big.NewRat(ttlMillisMax, 1)) > 0:
		return refuse(fmt.Sprintf("is out of range: at most %d ms", ttlMillisMax))
	}
	return time.Duration(ms.Num().Int64()) * time.Millisecond, nil
}
