package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/records"
)

func (a *app) batchCommand() *cobra.Command {
	var file string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "batch -f FILE",
		Short: "Do several things together, or none of them",
		Long: `Reads a batch as JSON from a file, or from stdin with -f -, and carries it out as one atomic step:

  {"if":   [COMPARISON, …],     may be left out
   "then": [OPERATION, …],      if all comparisons hold
   "else": [OPERATION, …]}      otherwise; may be left out

  COMPARISON  a "key" with one of: "exists": true or false, "version": N, "value": "…"
  OPERATION   "op" names a command: get, set, del, cas, incr, append, expire, persist, touch. Each has a "key", and
      set      "value"; "ttl_ms", "keep_ttl" or "lease", a key that it is to expire with; "if_absent", "if_exists", "if_version",
               "return_previous"
      del      "if_exists", "if_version", "return_previous"
      cas      "old", "value"
      incr     "by", 1 if left out
      append   "value"
      expire   "ttl_ms"

Bytes that are not UTF-8 stand in "key_base64", "value_base64", "old_base64" and "lease_base64". All keys must be of one slot: a part in braces
puts them together, as in {order-7}total and {order-7}items.

Prints each key with what its operation came to. An operation that can't be done, as incr of a text, keeps all of them from being
done; the error names it. If comparisons don't hold and there is no "else", nothing is done and it exits with 4.`,
		Example: `  ostraka batch -f - <<'END'
  {"then": [{"op": "incr", "key": "{acme}a", "by": -30}, {"op": "incr", "key": "{acme}b", "by": 30}]}
  END
  ostraka batch -f pay.json --json`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().StringVarP(&file, "file", "f", "", "`file` with the batch; -: stdin")
	addJSON(cmd, &asJSON)
	return a.keyCommand(cmd, func([]string) (call, error) {
		b, err := a.readBatch(file)
		return func(ctx context.Context, kv keyValue) error {
			done, err := kv.Atomic(ctx, b.Batch)
			if err != nil {
				return err
			}
			return a.printBatch(asJSON, b, done)
		}, err
	})
}

// batchFile is a batch with what its operations are called.
type batchFile struct {
	client.Batch
	thenLines, elseLines []batchOp
}

// batchOp is what all operations of a batch have.
type batchOp struct {
	Op        string `json:"op"`
	Key       string `json:"key"`
	KeyBase64 []byte `json:"key_base64"`
}

func (o *batchOp) key() []byte {
	if o.KeyBase64 != nil {
		return o.KeyBase64
	}
	return []byte(o.Key)
}

func (a *app) readBatch(file string) (*batchFile, error) {
	var text []byte
	var err error
	switch file {
	case "":
		return nil, usagef("-f FILE names the batch; -f - reads it from stdin")
	case "-":
		text, err = io.ReadAll(a.stdin())
	default:
		text, err = os.ReadFile(file)
	}
	if err != nil {
		return nil, fmt.Errorf("reading the batch: %w", err)
	}
	b, err := parseBatch(text)
	if err != nil {
		return nil, usagef("the batch: %w", err)
	}
	return b, nil
}

func parseBatch(text []byte) (*batchFile, error) {
	var parts struct {
		If   []json.RawMessage `json:"if"`
		Then []json.RawMessage `json:"then"`
		Else []json.RawMessage `json:"else"`
	}
	if !utf8.Valid(text) { // encoding/json would put others in the place of such bytes, and a key become another
		return nil, errors.New(`it is not UTF-8: other bytes stand in "key_base64" and "value_base64"`)
	}
	if err := strictly(text, &parts); err != nil {
		return nil, err
	}
	b := new(batchFile)
	for i, one := range parts.If {
		c, err := parseComparison(one)
		if err != nil {
			return nil, fmt.Errorf("if[%d]: %w", i, err)
		}
		b.If = append(b.If, c)
	}
	for _, part := range []struct {
		name  string
		from  []json.RawMessage
		ops   *[]client.Op
		lines *[]batchOp
	}{{"then", parts.Then, &b.Then, &b.thenLines}, {"else", parts.Else, &b.Else, &b.elseLines}} {
		for i, one := range part.from {
			line, op, err := parseOp(one)
			if err != nil {
				return nil, fmt.Errorf("%s[%d]: %w", part.name, i, err)
			}
			*part.ops, *part.lines = append(*part.ops, op), append(*part.lines, line)
		}
	}
	return b, nil
}

// strictly reads one JSON value and refuses fields that it does not know.
func strictly(text []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	err := d.Decode(into)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		where := "it"
		if wrong.Field != "" {
			where = strconv.Quote(wrong.Field)
		}
		return fmt.Errorf("%s can't be a JSON %s", where, wrong.Value)
	}
	if errors.Is(err, io.EOF) {
		return errors.New("it is empty")
	}
	if err != nil {
		return err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errors.New("there is more behind its end")
	}
	if name := records.MemberTwice(text); name != "" { // one of them would not be done
		return fmt.Errorf("%q is given twice", name)
	}
	return nil
}

func parseComparison(text json.RawMessage) (client.Comparison, error) {
	var c struct {
		batchOp
		Exists      *bool   `json:"exists"`
		Version     *uint64 `json:"version"`
		Value       *string `json:"value"`
		ValueBase64 []byte  `json:"value_base64"`
	}
	if err := strictly(text, &c); err != nil {
		return client.Comparison{}, err
	}
	expected := 0
	for _, one := range []bool{c.Exists != nil, c.Version != nil, c.Value != nil, c.ValueBase64 != nil} {
		if one {
			expected++
		}
	}
	switch {
	case expected != 1 || c.Op != "":
		return client.Comparison{}, errors.New(`want a key and one of "exists", "version", "value"`)
	case c.Version != nil:
		return client.VersionIs(c.key(), *c.Version), nil
	case c.Exists == nil:
		value, err := given("value", c.Value, c.ValueBase64)
		return client.ValueIs(c.key(), value), err
	case *c.Exists:
		return client.Exists(c.key()), nil
	}
	return client.Absent(c.key()), nil
}

// valuedOp is an operation with a value.
type valuedOp struct {
	batchOp
	Value       *string `json:"value"`
	ValueBase64 []byte  `json:"value_base64"`
}

// read takes an operation's fields into it, whose part v is.
func (v *valuedOp) read(text json.RawMessage, into any) ([]byte, error) {
	if err := strictly(text, into); err != nil {
		return nil, err
	}
	return given("value", v.Value, v.ValueBase64)
}

// given is what stands in one of two fields. What was forgotten is not empty.
func given(name string, plain *string, coded []byte) ([]byte, error) {
	switch {
	case coded != nil:
		return coded, nil
	case plain != nil:
		return []byte(*plain), nil
	}
	return nil, fmt.Errorf("%q is missing", name)
}

// conditionalOp is what set and del have beside.
type conditionalOp struct {
	IfExists       bool    `json:"if_exists"`
	IfVersion      *uint64 `json:"if_version"`
	ReturnPrevious bool    `json:"return_previous"`
}

func (c *conditionalOp) options() (all []client.WriteOption) {
	if c.IfExists {
		all = append(all, client.IfExists())
	}
	if c.IfVersion != nil {
		all = append(all, client.IfVersion(*c.IfVersion))
	}
	if c.ReturnPrevious {
		all = append(all, client.ReturnPrevious())
	}
	return all
}

func parseSet(key []byte, text json.RawMessage) (client.Op, error) {
	var s struct {
		valuedOp
		conditionalOp
		TTLMillis   *int64  `json:"ttl_ms"`
		KeepTTL     bool    `json:"keep_ttl"`
		Lease       *string `json:"lease"`
		LeaseBase64 []byte  `json:"lease_base64"`
		IfAbsent    bool    `json:"if_absent"`
	}
	value, err := s.read(text, &s)
	var opts []client.SetOption
	for _, o := range s.options() {
		opts = append(opts, o)
	}
	if s.TTLMillis != nil {
		opts = append(opts, client.WithTTL(millis(*s.TTLMillis)))
	}
	if s.KeepTTL {
		opts = append(opts, client.KeepTTL())
	}
	if lease, missing := given("lease", s.Lease, s.LeaseBase64); missing == nil {
		opts = append(opts, client.WithLease(lease))
	}
	if s.IfAbsent {
		opts = append(opts, client.IfAbsent())
	}
	return client.Set(key, value, opts...), err
}

// millis holds a number of milliseconds within what a Duration can say, 292 years: others would turn into something else.
func millis(ms int64) time.Duration {
	const most = math.MaxInt64 / int64(time.Millisecond)
	return time.Duration(min(max(ms, -most), most)) * time.Millisecond
}

// parseOp reads an operation with the fields that its kind has, and no others.
func parseOp(text json.RawMessage) (line batchOp, op client.Op, err error) {
	if err := json.Unmarshal(text, &line); err != nil {
		return line, op, err
	}
	key := line.key()
	switch line.Op {
	case "get":
		return line, client.Get(key), strictly(text, new(batchOp))
	case "persist":
		return line, client.Persist(key), strictly(text, new(batchOp))
	case "touch":
		return line, client.Touch(key), strictly(text, new(batchOp))
	case "set":
		op, err = parseSet(key, text)
		return line, op, err
	case "del":
		var d struct {
			batchOp
			conditionalOp
		}
		err = strictly(text, &d)
		var opts []client.DeleteOption
		for _, o := range d.options() {
			opts = append(opts, o)
		}
		return line, client.Delete(key, opts...), err
	case "cas":
		var c struct {
			valuedOp
			Old       *string `json:"old"`
			OldBase64 []byte  `json:"old_base64"`
		}
		value, err := c.read(text, &c)
		old, missing := given("old", c.Old, c.OldBase64)
		return line, client.CompareAndSet(key, old, value), cmp.Or(err, missing)
	case "incr":
		i := struct {
			batchOp
			By int64 `json:"by"`
		}{By: 1}
		err = strictly(text, &i)
		return line, client.Increment(key, i.By), err
	case "append":
		var v valuedOp
		value, err := v.read(text, &v)
		return line, client.Append(key, value), err
	case "expire":
		var e struct {
			batchOp
			TTLMillis int64 `json:"ttl_ms"`
		}
		err = strictly(text, &e)
		return line, client.Expire(key, millis(e.TTLMillis)), err
	}
	return line, op, fmt.Errorf(`"op" is %q: want get, set, del, cas, incr, append, expire, persist or touch`, line.Op)
}

// batchLine is what one operation came to, in JSON.
type batchLine struct {
	Op string `json:"op"`
	records.Line
	// Found is get's, Deleted del's, Number the sum of incr and append's length in bytes.
	Found   *bool  `json:"found,omitempty"`
	Deleted *bool  `json:"deleted,omitempty"`
	Number  *int64 `json:"number,omitempty"`
}

func (a *app) printBatch(asJSON bool, b *batchFile, done client.BatchResult) error {
	ops := b.thenLines
	if !done.Met {
		ops = b.elseLines
	}
	if !asJSON {
		for i, r := range done.Results {
			if err := a.print(printable(ops[i].key()) + "\t" + readableResult(ops[i].Op, r)); err != nil {
				return err
			}
		}
		return nil
	}
	lines := make([]batchLine, len(done.Results))
	for i, r := range done.Results {
		l := batchLine{Op: ops[i].Op, Line: records.NewLine(records.Record{Key: ops[i].key()})}
		l.Value = nil
		if v := r.Value; v != nil {
			l.Line = records.NewLine(records.Record{Key: ops[i].key(), Value: v.Value, Version: v.Version, TTL: v.TTL})
		}
		switch ops[i].Op {
		case "get":
			found := r.Value != nil
			l.Found = &found
		case "del":
			l.Deleted = &r.Deleted
		case "incr", "append":
			l.Number = &r.Number
		}
		lines[i] = l
	}
	return a.printJSON(struct {
		Met     bool        `json:"met"`
		Version uint64      `json:"version"`
		Results []batchLine `json:"results"`

		Token client.ReadToken `json:"token,omitempty"`
	}{done.Met, done.Version, lines, done.Token()})
}

// readableResult is what the command of that name would print.
func readableResult(op string, r client.OpResult) string {
	switch {
	case op == "incr" || op == "append":
		return strconv.FormatInt(r.Number, 10)
	case op == "del" && r.Deleted:
		return "deleted"
	case r.Value != nil:
		return printable(r.Value.Value)
	case op == "get" || op == "del":
		return "not found"
	}
	return "OK"
}
