package client_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/client"
)

func TestPagedStringsAreValues(t *testing.T) {
	_, c := startFourShards(t)
	ctx, a := t.Context(), []byte("a")
	watch, err := c.Watch(ctx, client.Key(a), client.WithPrevious())
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Close()
	values := []string{""}
	last := func() string { return values[len(values)-1] }
	grow := func() { // pages the string, if it was plain
		size := len(last()) + 50_000
		expectAnswers(t, c, programOf(0, fmt.Sprint("setrange a ", size, " x")), fmt.Sprint(size+1))
		values = append(values, last()+strings.Repeat("\x00", 50_000)+"x")
	}
	expect := func(what string, got []byte, want string, err error) {
		t.Helper()
		if err != nil || string(got) != want {
			t.Fatalf("%s: %d bytes, %v; want %d", what, len(got), err, len(want))
		}
	}
	grow()
	grow()
	v, err := c.Get(ctx, a)
	expect("get", v.Value, last(), err)
	for _, options := range [][]client.ScanOption{nil, {client.Consistent()}} {
		var found []byte
		for item, scanErr := range c.Scan(ctx, client.All(), options...) {
			found, err = append(item.Value, item.Type...), scanErr
		}
		expect("scan", found, last(), err)
	}
	for name, write := range map[string]func() error{
		"append": func() error { _, err := c.Append(ctx, a, []byte("!")); return err },
		"cas":    func() error { _, err := c.CompareAndSet(ctx, a, []byte(last()), []byte(last()+"!")); return err },
		"txn": func() error {
			_, err := c.Txn(ctx, client.Batch{If: []client.Comparison{client.ValueIs(a, []byte(last()))},
				Then: []client.Op{client.Get(a), client.Append(a, []byte("!")), client.Set([]byte("b"), nil)}})
			return err
		},
	} {
		if err := write(); err != nil {
			t.Fatal(name, err)
		}
		values = append(values, last()+"!")
		grow()
	}
	expectAnswers(t, c, programOf(0, "bitop or c a b; rename c d; bitcount d; setrange a 9000000 x"),
		fmt.Sprint(len(last()), " OK 26 9000001"))
	for i, want := range append(values[1:], "string") {
		change, err := watch.Next(ctx)
		if expect("watch", append(change.Value, change.Type...), want, err); i > 0 {
			expect("previous", change.Previous.Value, values[i], nil)
		}
	}

	if _, err := c.Get(ctx, a); !errors.Is(err, client.ErrLimit) {
		t.Errorf("get above the limit: %v", err)
	}
	if _, err := c.Append(ctx, a, a); !errors.Is(err, client.ErrLimit) {
		t.Errorf("append above the limit: %v", err)
	}
	if info, err := c.TTL(ctx, a); err != nil || info.Type != "string" || info.Length != 9000001 {
		t.Errorf("above the limit: %+v, %v", info, err)
	}
}
