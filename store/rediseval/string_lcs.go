package rediseval

import (
	"slices"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

func init() { register(handlers{"lcs": lcs}) }

// lcsTableBytesMax is enough for two strings of 4000 bytes.
const lcsTableBytesMax = 64 << 20

type lcsOptions struct {
	length, indexes, withRunLength bool
	runLengthMin                   int64
}

// commonRun is part of a common subsequence that is contiguous in both strings.
type commonRun struct{ a, b, length int }

func lcs(c *call) error {
	a, errA := c.typed(c.args[1], store.TypeString)
	b, errB := c.typed(c.args[2], store.TypeString)
	if errA != nil || errB != nil {
		return resp.Error("ERR The specified keys must contain string values")
	}
	options, err := parseLCSOptions(c.args[3:])
	if err != nil {
		return err
	}
	tableBytes := 4 * (a.stringLength() + 1) * (b.stringLength() + 1)
	if tableBytes > lcsTableBytesMax {
		return resp.Error("ERR Insufficient memory, transient memory for LCS exceeds 64 MiB")
	}
	c.spend(tableBytes)
	c.surcharge(tableBytes)
	text := a.wholeString()
	runs := commonRuns(text, b.wholeString())
	var common []byte
	for _, run := range slices.Backward(runs) {
		common = append(common, text[run.a:run.a+run.length]...)
	}
	switch {
	case options.indexes:
		c.out.Map(2)
		c.out.BulkString("matches")
		c.replyRuns(runs, options)
		c.out.BulkString("len")
		fallthrough
	case options.length:
		c.out.Int(int64(len(common)))
	default:
		c.out.Bulk(common)
	}
	return nil
}

func parseLCSOptions(args [][]byte) (o lcsOptions, err error) {
	for i := 0; i < len(args); i++ {
		switch arg := args[i]; {
		case is(arg, "idx"):
			o.indexes = true
		case is(arg, "len"):
			o.length = true
		case is(arg, "withmatchlen"):
			o.withRunLength = true
		case is(arg, "minmatchlen") && i+1 < len(args):
			i++
			if o.runLengthMin, err = parseInt(args[i]); err != nil {
				return o, err
			}
		default:
			return o, errSyntax
		}
	}
	if o.length && o.indexes {
		return o, resp.Error("ERR If you want both the length and indexes, please just use IDX.")
	}
	return o, nil
}

// commonRuns returns a longest common subsequence, last run first. Of several, it is the one that Redis finds.
func commonRuns(a, b []byte) (runs []commonRun) {
	width := len(b) + 1
	longest := make([]uint32, (len(a)+1)*width) // at i*width+j: the length for a[:i] and b[:j]
	for i := range a {
		above, row := longest[i*width:], longest[(i+1)*width:]
		for j := range b {
			if a[i] == b[j] {
				row[j+1] = above[j] + 1
			} else {
				row[j+1] = max(above[j+1], row[j])
			}
		}
	}
	for i, j := len(a), len(b); i > 0 && j > 0; {
		length := 0
		for ; i > 0 && j > 0 && a[i-1] == b[j-1]; i, j = i-1, j-1 {
			length++
		}
		switch {
		case length > 0:
			runs = append(runs, commonRun{i, j, length})
		case longest[(i-1)*width+j] > longest[i*width+j-1]:
			i--
		default:
			j--
		}
	}
	return runs
}

func (c *call) replyRuns(runs []commonRun, options lcsOptions) {
	runs = slices.DeleteFunc(runs, func(run commonRun) bool { return int64(run.length) < options.runLengthMin })
	c.out.Array(len(runs))
	for _, run := range runs {
		if options.withRunLength {
			c.out.Array(3)
		} else {
			c.out.Array(2)
		}
		for _, first := range []int{run.a, run.b} {
			c.out.Array(2)
			c.out.Int(int64(first))
			c.out.Int(int64(first + run.length - 1))
		}
		if options.withRunLength {
			c.out.Int(int64(run.length))
		}
	}
}
