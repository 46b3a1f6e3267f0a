package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/ostraka-db/ostraka/client"
)

func TestKeyCommands(t *testing.T) {
	tests := []struct {
		args  string // split at spaces
		stdin string
		fail  error
		code  int
		out   string
		// errOut must be contained in stderr; empty: stderr must be empty.
		errOut string
	}{
		{args: "get a", out: "1"},
		{args: "get YQ== --key-base64", out: "1"},
		{args: "get a --json", out: `{"key":"a","value":"1","version":1}` + "\n"},
		{args: "get bin --json", out: `{"key":"bin","value_base64":"/wA=","version":2,"ttl_ms":90000}` + "\n"},
		{args: "get none", code: exitNotFound, errOut: "ostraka: none: key not found\n"},
		{args: "get a", fail: client.ErrUnavailable, code: exitUnavailable, errOut: "trying again is safe"},
		{args: "get a --read-level stale --max-age 2s --or-fail", out: "1"},
		{args: "get a --read-level lease", out: "1"},
		{args: "get a --stale", fail: client.ErrTooOld, code: exitUnavailable, errOut: "--max-age"},
		{args: "get a --max-age 2s", code: exitUsage, errOut: "--max-age needs --read-level stale"},
		{args: "get a --read-level fresh", code: exitUsage, errOut: "linearizable, lease or stale"},
		{args: "mget a --read-level fresh", code: exitUsage, errOut: "linearizable, lease or stale"},
		{args: "scan --read-level fresh", code: exitUsage, errOut: "linearizable, lease or stale"},
		{args: "get a --stale --read-level stale", code: exitUsage, errOut: "none of the others can be"},
		{args: "get", code: exitUsage, errOut: "missing argument"},
		{args: "get a b", code: exitUsage, errOut: `unexpected argument "b"`},
		{args: "get !! --key-base64", code: exitUsage, errOut: `key "!!"`},
		{args: "get a --nonsense", code: exitUsage, errOut: "unknown flag: --nonsense"},
		{args: "nonsense", code: exitUsage, errOut: `unknown command "nonsense"`},
		{args: "gte a", code: exitUsage, errOut: `unknown command "gte": did you mean get`},
		{args: "cluster stats", code: exitUsage, errOut: `unknown command "stats": did you mean slots or status?`},
		{args: "set k", code: exitUsage, errOut: "missing argument; usage: ostraka set KEY VALUE"},
		{args: "cas a -x 2", code: exitUsage, errOut: "comes after --"},
		{args: "cluster nonsense", code: exitUsage, errOut: `unknown command "nonsense"`},

		{args: "set b 2", out: "OK\n"},
		{args: "set b 2 --json", out: `{"version":3}` + "\n"},
		{args: "set b -", stdin: "from\x00stdin\n", out: "OK\n"},
		{args: "set b -", stdin: strings.Repeat("x", valueBytesMost+1), code: exitError, errOut: "over the limit value_bytes_max"},
		{args: "set a 2 --return-previous", out: "1"},
		{args: "set a 2 --return-previous --json", out: `{"version":3,"previous":{"value":"1","version":1}}` + "\n"},
		{args: "set b 2 --return-previous", out: ""},
		{args: "set b 2", fail: &client.ConditionError{Version: 7}, code: exitConditionUnmet, errOut: "condition not met: the key has version 7"},
		{args: "set b 2", fail: client.ErrOutcomeUnknown, code: exitOutcomeUnknown, errOut: "may have been applied"},
		{args: "set b 2", fail: &client.LimitError{Limit: "value_bytes_max", Max: 1, Got: 2}, code: exitError, errOut: "over the limit value_bytes_max: 2, at most 1 allowed"},
		{args: "set b 2 --if-absent --if-version 3", code: exitUsage, errOut: "none of the others can be"},
		{args: "set b 2 --ttl soon", code: exitUsage, errOut: "invalid argument"},
		{args: "set {a}b 2 --lease a", out: "OK\n"},
		{args: "set b 2 --lease a --ttl 3s", code: exitUsage, errOut: "none of the others can be"},
		{args: "set b 2 --lease a", fail: client.ErrLeaseLost, code: exitError, errOut: "b: the lease is lost"},

		{args: "lock a", code: exitUsage, errOut: "requires at least 2 arg(s)"},
		{args: "lock a -- no-such-command", code: exitUsage, errOut: "no-such-command"},
		{args: "lock a -- true", fail: client.ErrUnavailable, code: exitUnavailable, errOut: "a: unavailable"},

		{args: "del a none", out: "1\n"},
		{args: "del none", code: exitNotFound, out: "0\n", errOut: "none: key not found"},
		{args: "del a bin --json", out: `{"deleted":2}` + "\n"},
		{args: "del a", fail: client.ErrOutcomeUnknown, code: exitOutcomeUnknown, out: "1\n", errOut: "a: outcome unknown"},

		{args: "incr a", out: "2\n"},
		{args: "incr a -5", out: "-4\n"},
		{args: "incr a -5 --json", out: `{"value":-4,"version":3,"token":"t3"}` + "\n"},
		{args: "incr fresh 3 --json", out: `{"value":3,"version":3,"token":"t3"}` + "\n"},
		{args: "incr a x", code: exitUsage, errOut: "N must be a whole number"},
		{args: "incr bin", code: exitError, errOut: "bin: value is not an integer"},
		{args: "cas a 1 2", out: "OK\n"},
		{args: "cas a 1 2 --json", out: `{"version":3,"token":"t3"}` + "\n"},
		{args: "cas a 0 2", code: exitConditionUnmet, errOut: "condition not met"},
		{args: "cas none 0 2", code: exitConditionUnmet, errOut: "the key does not exist"},
		{args: "append a 23", out: "3\n"},
		{args: "append a - --json", stdin: "23", out: `{"value_bytes":3,"version":3,"token":"t3"}` + "\n"},

		{args: "batch", code: exitUsage, errOut: "-f FILE is required"},
		{args: "batch -f /none/such", code: exitError, errOut: "no such file"},
		{args: "batch -f -", stdin: `{"then": []} x`, code: exitUsage, errOut: "line 1: invalid character"},
		{args: "batch -f -", stdin: `[]`, code: exitUsage, errOut: "expected an object, not a JSON array"},
		{args: "batch -f -", stdin: `{"then": 5}`, code: exitUsage, errOut: `"then" must be a list, not a JSON number`},
		{args: "batch -f -", code: exitUsage, errOut: "the input is empty"},
		{args: "batch -f -", stdin: `{"then": [], "then": []}`, code: exitUsage, errOut: `"then" is given twice`},
		{args: "batch -f -", stdin: `{"then": [{"op": "get", "key": "a", "key": "b"}]}`, code: exitUsage, errOut: `then[0]: "key" is given twice`},
		{args: "batch -f -", stdin: `{"than": []}`, code: exitUsage, errOut: `unknown field "than"`},
		{args: "batch -f -", stdin: `{"then": [{"op": "get", "key": "a", "ttl_ms": 5}]}`, code: exitUsage, errOut: `then[0]: unknown field "ttl_ms"`},
		{args: "batch -f -", stdin: `{"then": [{"op": "get", "key": "a"}, {"op": "swap", "key": "a"}]}`, code: exitUsage, errOut: `then[1]: unknown operation "swap"`},
		{args: "batch -f -", stdin: `{"then": [{"op": "set", "key": "a"}]}`, code: exitUsage, errOut: `then[0]: "value" is missing`},
		{args: "batch -f -", stdin: `{"then": [{"op": "cas", "key": "a", "value": "2"}]}`, code: exitUsage, errOut: `then[0]: "old" is missing`},
		{args: "batch -f -", stdin: `{"if": [{"key": "a", "exists": true, "version": 1}]}`, code: exitUsage, errOut: `if[0]: expected exactly one of`},

		{args: "batch -f -", stdin: `{"then": [{"op": "expire", "key": "a", "ttl_ms": 9223372036855}]}`, code: exitUsage, errOut: "must be between 1 and"},
		{args: "batch -f -", stdin: `{"then": [{"op": "expire", "key": "a", "ttl_ms": null}]}`, code: exitUsage, errOut: `"ttl_ms" is missing`},
		{args: "batch -f -", stdin: `{"then": [{"op": "incr", "key": "a", "by": 9223372036854775808}]}`, code: exitUsage, errOut: "fits in 64 bits"},
		{args: "batch -f -", stdin: `{"then": [{"op": "incr", "key": "a", "by": 1.5}]}`, code: exitUsage, errOut: "whole number"},
		{args: "batch -f -", stdin: `{"if": [{"key": "a", "version": -1}]}`, code: exitUsage, errOut: "from 0 to"},
		{args: "batch -f -", stdin: `{"then": [{"op": "get", "key": "a", "Key": "b"}]}`, code: exitUsage, errOut: `"key" is given twice`},

		{args: "GET a", out: "1"},
		{args: "put b -2", out: "OK\n"},
		{args: "SET a 2 ex 100 XX get", out: "1"},
		{args: "set a 2 EX", code: exitUsage, errOut: "EX needs a number"},
		{args: "set a 2 NX XX", code: exitUsage, errOut: "none of the others can be"},
		{args: "set a two words", code: exitUsage, errOut: "quote a value that has spaces"},
		{args: "SETEX a 10 v", code: exitUsage, errOut: "use `set KEY VALUE --ttl SECONDS`"},
		{args: "get a --prefix", code: exitUsage, errOut: "scan, watch and export take a prefix"},
		{args: "expire a 9223372037", code: exitUsage, errOut: "at most 292 years"},
		{args: "expire a -5", code: exitUsage, errOut: "must be positive"},
		{args: "exists a bin", out: "2\n"},
		{args: "exists a none --json", code: exitNotFound, out: `{"exists":1}` + "\n"},
		{args: "exists none", fail: client.ErrUnavailable, code: exitUnavailable, errOut: "none: unavailable"},
		{args: "mset x 1 y -2", out: "OK\n"},
		{args: "mset x 1 y", code: exitUsage, errOut: "expected pairs"},
		{args: "mset x 1 --ttl 0", code: exitUsage, errOut: "--ttl must be positive"},
		{args: "ping", out: "PONG\n"},
		{args: "ping", fail: client.ErrUnavailable, code: exitUnavailable, errOut: "unavailable"},
		{args: "keys", out: "a\nbin\n"},
		{args: "keys *n", out: "bin\n"},
		{args: "keys bi", errOut: "try `ostraka keys 'bi*'`"},
		{args: "keys [", code: exitUsage, errOut: "invalid character class"},
		{args: "scan bi*", errOut: "no key begins with bi*; * is not a wildcard here: try `ostraka scan bi`"},
		{args: "scan *n", errOut: "`ostraka keys '*n'`"},
		{args: "scan none"},
		{args: "del bi*", code: exitNotFound, out: "0\n", errOut: "try `ostraka del --prefix bi`"},
		{args: "del --prefix bi", out: "1\n"},
		{args: "del --prefix none", code: exitNotFound, out: "0\n", errOut: "prefix none: key not found"},
		{args: "del --prefix", code: exitUsage, errOut: "missing argument"},
		{args: "del --all a", code: exitUsage, errOut: "unexpected argument"},
		{args: "del --all", out: "2\n"},

		{args: "ttl a", out: "none\n"},
		{args: "ttl bin", out: "1m30s\n"},
		{args: "ttl bin --json", out: `{"ttl_ms":90000,"version":2,"value_bytes":2}` + "\n"},
		{args: "ttl none", code: exitNotFound, errOut: "none: key not found"},
		{args: "expire a 10s", out: "OK\n"},
		{args: "expire a later", code: exitUsage, errOut: "expected seconds or a duration"},
		{args: "expire none 10s", code: exitNotFound, errOut: "key not found"},
		{args: "persist bin --json", out: `{"version":3,"token":"t3"}` + "\n"},
		{args: "persist none", code: exitNotFound, errOut: "key not found"},
		{args: "touch a", out: "OK\n"},
		{args: "touch none", code: exitNotFound, errOut: "key not found"},

		{args: "mget a bin", out: "a\t1\nbin\t\"\\xff\\x00\"\n"},
		{args: "mget none a --json", code: exitNotFound, out: `{"key":"a","value":"1","version":1}` + "\n", errOut: "none: key not found"},
		{args: "scan", out: "a\t1\nbin\t\"\\xff\\x00\"\n"},
		{args: "scan b --json", out: `{"key":"bin","value_base64":"/wA=","version":2,"ttl_ms":90000}` + "\n"},
		{args: "scan --keys-only", out: "a\nbin\n"},
		{args: "scan --keys-only --json b", out: `{"key":"bin","version":2,"ttl_ms":90000}` + "\n"},
		{args: "scan --limit -1", code: exitUsage, errOut: "--limit must not be negative"},
		{args: "scan", fail: client.ErrUnavailable, code: exitUnavailable, out: "a\t1\nbin\t\"\\xff\\x00\"\n", errOut: "unavailable"},

		{args: "export", out: `{"key":"a","value":"1","version":1}` + "\n" + `{"key":"bin","value_base64":"/wA=","version":2,"ttl_ms":90000}` + "\n"},
		{args: "export a --format csv", out: "key,value,key_base64,value_base64,version,ttl_ms,lease,lease_base64\na,1,,,1,,,\n"},
		{args: "export none --format tsv", out: "key\tvalue\tkey_base64\tvalue_base64\tversion\tttl_ms\tlease\tlease_base64\n"},
		{args: "export --format xml", code: exitUsage, errOut: `not "xml"`},
		{args: "export a", fail: client.ErrUnavailable, code: exitUnavailable, out: `{"key":"a","value":"1","version":1}` + "\n", errOut: "unavailable"},

		{args: "bench --read-level sometimes", code: exitUsage, errOut: "--read-level is linearizable, lease or stale"},
		{args: "server --log-level loud", code: exitUsage, errOut: "--log-level is debug"},
		{args: "server --log-format xml", code: exitUsage, errOut: "--log-format is text or json"},
		{args: "server", code: exitUsage, errOut: "configuration"},
		{args: "dev three", code: exitUsage, errOut: `unknown argument "three"`},
		{args: "dev --nodes -1", code: exitUsage, errOut: "--nodes must be between"},
		{args: "cluster bootstrap", code: exitUsage, errOut: "--nodes n1=HOST:PORT"},
	}
	for _, test := range tests {
		t.Run(test.args, func(t *testing.T) {
			f := newFake()
			f.put([]byte("a"), []byte("1"), 0)
			f.put([]byte("bin"), []byte("\xff\x00"), 90*time.Second)
			f.fail = test.fail
			got := f.ostraka(t, test.stdin, nil, strings.Fields(test.args)...)
			if got.code != test.code || got.out != test.out {
				t.Errorf("got code %d and %q, want %d and %q; stderr %q", got.code, got.out, test.code, test.out, got.errOut)
			}
			if !strings.Contains(got.errOut, test.errOut) || test.errOut == "" && got.errOut != "" {
				t.Errorf("stderr %q, want %q in it", got.errOut, test.errOut)
			}
		})
	}
}

func TestSetReadsStdinExactly(t *testing.T) {
	f := newFake()
	f.ostraka(t, "a\x00b\r\n", nil, "set", "k", "-")
	if got := string(f.data["k"].Value); got != "a\x00b\r\n" {
		t.Errorf("stored %q", got)
	}
}

// A signal ends a command that waits for input, which may never come.
func TestWaitingForInputEnds(t *testing.T) {
	for _, args := range []string{"set k -", "append k -", "batch -f -", "repl", "import -"} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			in, silent, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer in.Close()
			defer silent.Close()
			f := newFake()
			var errOut strings.Builder
			a := &app{in: in, out: io.Discard, err: &errOut, connect: f.connect, lookupEnv: func(string) (string, bool) { return "", false }}
			ctx, signal := context.WithCancel(t.Context())
			code := make(chan int, 1)
			go func() { code <- a.run(ctx, strings.Fields(args)) }()
			if _, err := silent.WriteString("{"); err != nil {
				t.Fatal(err)
			}
			for unread := 1; unread != 0; time.Sleep(time.Millisecond) { // then it waits for more
				unread, _ = unix.Poll([]unix.PollFd{{Fd: int32(in.Fd()), Events: unix.POLLIN}}, 0)
			}
			signal()
			select {
			case got := <-code:
				if got != exitError || !strings.Contains(errOut.String(), "interrupted by a signal") || len(f.data) != 0 {
					t.Errorf("code %d, %s", got, errOut.String())
				}
			case <-time.After(20 * time.Second):
				t.Fatal("it still waits")
			}
		})
	}
}

func TestSetFlagsBecomeOptions(t *testing.T) {
	for args, want := range map[string]int{
		"": 0, "--ttl 1s": 1, "--keep-ttl": 1, "--if-absent": 1, "--if-exists": 1, "--if-version 0": 1, "--return-previous": 1,
		"--ttl 1s --if-version 3 --return-previous": 3,
	} {
		f := newFake()
		got := f.ostraka(t, "", nil, append([]string{"set", "k", "v"}, strings.Fields(args)...)...)
		if got.code != 0 || f.options != want {
			t.Errorf("%q: %d options, want %d; %+v", args, f.options, want, got)
		}
	}
}

// TestEveryCommandExplainsItself: help is the manual.
func TestEveryCommandExplainsItself(t *testing.T) {
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		if cmd.Short == "" || cmd.Example == "" || cmd.RunE == nil {
			t.Errorf("%q lacks a line about it, an example, or code", cmd.CommandPath())
		}
		if _, behind, _ := strings.Cut(cmd.UseLine(), "-- "); strings.Contains(behind, "[flags]") {
			t.Errorf("%q: flags behind -- are not this command's", cmd.UseLine())
		}
		for _, c := range cmd.Commands() {
			walk(c)
		}
	}
	walk((&app{}).newRoot())
}

func TestClientCommandsTakeTheirConnection(t *testing.T) {
	with := map[string]bool{}
	for _, cmd := range (&app{}).newRoot().Commands() {
		with[cmd.Name()] = cmd.Flags().Lookup("endpoints") != nil && cmd.Flags().Lookup("timeout") != nil
	}
	for _, name := range strings.Fields("get set del incr cas append ttl expire persist touch batch mget scan import export bench") {
		if !with[name] {
			t.Errorf("%s has no --endpoints and --timeout", name)
		}
	}
}

func TestProtectNegative(t *testing.T) {
	for in, want := range map[string]string{
		"incr k -5":                      "incr k -- -5",
		"incr --json k -5":               "incr --json k -- -5",
		"incr k --json -5":               "incr k --json -- -5",
		"incr k -- -5":                   "incr k -- -5",
		"incr -5":                        "incr -5",
		"incr k -h":                      "incr k -h",
		"incr k 5":                       "incr k 5",
		"set k -5":                       "set k -- -5",
		"set k -5 --json":                "set k --json -- -5",
		"cas k -5 -6":                    "cas k -- -5 -6",
		"cas k -5 6":                     "cas k -- -5 6",
		"cas k 5 -6":                     "cas k 5 -- -6",
		"cas k -5 --timeout 3s - --json": "cas k --timeout 3s --json -- -5 -",
		"incr -5 k":                      "incr -5 k",
		"set k --ttl -5s":                "set k --ttl -5s",
		"set k --ttl=5s -5":              "set k --ttl=5s -- -5",
		"get k -5":                       "get k -5",
	} {
		if got := strings.Join(protectNegative((&app{}).newRoot(), strings.Fields(in)), " "); got != want {
			t.Errorf("%q became %q, want %q", in, got, want)
		}
	}
}

func TestPrintable(t *testing.T) {
	for in, want := range map[string]string{
		"":            `""`,
		"plain text":  "plain text",
		"größe 日本":    "größe 日本",
		`say "hi"`:    `say "hi"`,
		`"quoted"`:    `"\"quoted\""`,
		"tab\there":   `"tab\there"`,
		"line\n":      `"line\n"`,
		"\x1b[31mred": `"\x1b[31mred"`,
		"\xff":        `"\xff"`,
		"a\u202eb":    `"a\u202eb"`,
		"nb\u00a0sp":  `"nb\u00a0sp"`,
	} {
		if got := printable([]byte(in)); got != want {
			t.Errorf("%q: got %s, want %s", in, got, want)
		}
	}
}

func TestReadableBytes(t *testing.T) {
	for n, want := range map[uint64]string{0: "0 B", 1023: "1023 B", 1024: "1.0 KiB", 1536: "1.5 KiB", 1 << 30: "1.0 GiB", 1<<64 - 1: "16.0 EiB"} {
		if got := readableBytes(n); got != want {
			t.Errorf("%d: got %s, want %s", n, got, want)
		}
	}
}

func TestNodeSpecs(t *testing.T) {
	specs, err := nodeSpecs([]string{"n1=a:1", "n2=b:2"}, []string{"n2=west"})
	if err != nil || fmt.Sprint(specs) != "[{n1 a:1 } {n2 b:2 west}]" {
		t.Errorf("got %v, %v", specs, err)
	}
	for _, bad := range [][2][]string{
		{nil, nil},
		{{"n1"}, nil},
		{{"=a:1"}, nil},
		{{"n1=a:1", "n1=b:2"}, nil},
		{{"n1=a:1"}, {"n1"}},
		{{"n1=a:1"}, {"n2=west"}},
	} {
		if _, err := nodeSpecs(bad[0], bad[1]); !isUsage(err) {
			t.Errorf("%v: got %v", bad, err)
		}
	}
}

func TestStatusTable(t *testing.T) {
	var out strings.Builder
	a := &app{out: &out}
	status := &client.Status{ClusterID: "c1", Epoch: 2,
		Nodes: []client.NodeStatus{{ID: "n1", Address: "h:1", State: "up", MemoryBytes: 3 << 20, MemoryLimitBytes: 4 << 20, MemoryOver: true},
			{ID: "n2", Address: "h:2", State: "unreachable", Zone: "west"}},
		Shards: []client.ShardStatus{{ID: 0, Ranges: []string{"0-16383"}, Leader: "n1", Term: 3, Keys: 4, Bytes: 2048,
			Replicas: []client.ReplicaStatus{{Node: "n1", Role: "leader", Voter: true}, {Node: "n2", Voter: true}}}},
	}
	if err := a.printStatus(status); err != nil {
		t.Fatal(err)
	}
	want := `cluster c1, epoch 2

NODE  ADDRESS  STATE        ZONE  LEADS  MEMORY              BUILD
n1    h:1      up           -     1      3.0 MiB of 4.0 MiB  -
n2    h:2      unreachable  west  0      -                   -

WARNING: n1 is over its memory limit: its shards refuse writes that need more memory

SHARD  SLOTS    LEADER  REPLICAS     TERM  KEYS  BYTES
0      0-16383  n1      n1,n2(away)  3     4     2.0 KiB
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
}

// Whoever asks a node that serves nothing yet is told what makes a cluster of it.
func TestStatusBeforeACluster(t *testing.T) {
	for state, id := range map[string]string{"blank": "", "adopting": "c1", "starting": "c1"} {
		var out strings.Builder
		a := &app{out: &out}
		if err := a.printStatus(&client.Status{ClusterID: id, Nodes: []client.NodeStatus{{ID: "n1", Address: "h:1", State: state, FormatLevelMax: 3}}}); err != nil {
			t.Fatal(err)
		}
		if bootstrap := state != "starting"; strings.Contains(out.String(), "ostraka cluster bootstrap") != bootstrap || strings.Contains(out.String(), "upgrade") {
			t.Errorf("%s: got\n%s", state, &out)
		}
	}
}

// A signal that comes twice at once, as from timeout(1), is one order to end. Whoever repeats it later means it.
func TestSecondSignalAborts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ended, aborted := 0, 0
		a := &app{abort: abort{how: func() { aborted++ }}}
		signals := make(chan os.Signal, 2)
		go a.obey(signals, func() { ended++ })
		for _, signal := range []struct {
			after   time.Duration
			aborted int
		}{{0, 0}, {0, 0}, {time.Second, 1}} {
			time.Sleep(signal.after)
			signals <- os.Interrupt
			synctest.Wait()
			if ended != 1 || aborted != signal.aborted {
				t.Errorf("%+v: ended %d times, aborted %d times", signal, ended, aborted)
			}
		}
		close(signals)
	})
}

// TestUsageComesFirst: what is wrong with the command line is told even where no cluster answers.
func TestUsageComesFirst(t *testing.T) {
	for _, args := range []string{"incr a x", "get !! --key-base64", "expire a later", "scan --limit -1", "export --format xml", "import a.csv --on-error ask",
		"server --id a --data-dir b --election-timeout -5s", "server --id a --data-dir b --election-timeout 10h",
		"recover --data-dir a --data-dir ./a"} {
		var errOut strings.Builder
		a := &app{in: strings.NewReader(""), out: &strings.Builder{}, err: &errOut,
			lookupEnv: func(string) (string, bool) { return "", false },
			connect:   func(context.Context, connection) (keyValue, error) { return nil, client.ErrNoEndpoint }}
		if code := a.run(t.Context(), strings.Fields(args)); code != exitUsage {
			t.Errorf("%s: code %d, %s", args, code, &errOut)
		}
	}
}
