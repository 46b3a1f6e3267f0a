package main

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/client/clienttest"
	pb "github.com/ostraka-db/ostraka/proto"
)

// shell runs command lines against a cluster.
type shell struct {
	*testing.T
	cluster *clienttest.Cluster
}

func newShell(t *testing.T, shards int) shell {
	return shell{t, clienttest.Start(t, clienttest.WithShards(shards))}
}

func (s shell) run(stdin, line string) outcome {
	var out, errOut strings.Builder
	a := &app{in: strings.NewReader(stdin), out: &out, err: &errOut, connect: connect,
		lookupEnv: func(name string) (string, bool) {
			return s.cluster.Endpoints()[0], name == variable(flagEndpoints)
		}}
	args, err := splitWords(line)
	if err != nil {
		s.Fatal(err)
	}
	return outcome{a.run(s.Context(), args), out.String(), errOut.String()}
}

func (s shell) must(stdin, line string) string {
	s.Helper()
	got := s.run(stdin, line)
	if got.code != exitDone {
		s.Fatalf("%.100s: %+v", line, got)
	}
	return got.out
}

func TestDo(t *testing.T) {
	s := newShell(t, 2)
	for _, row := range []struct {
		line     string
		code     int
		out, say string
	}{
		{`do hset h name Ada bell $'\a'`, 0, "2\n", ""},
		{`do hget h name`, 0, "Ada", ""},
		{`do hgetall h`, 0, "name\tAda\nbell\t\"\\a\"\n", ""},
		{`do --json hgetall h`, 0, `{"bell":"\u0007","name":"Ada"}` + "\n", ""},
		{`do hget h none`, exitNotFound, "", ""},
		{`do --db 2 zadd h -inf $'\xff' 1.5 b`, 0, "2\n", ""},
		{`do --db 2 zrange h 0 -1 withscores`, 0, "\"\\xff\"\t-inf\nb\t1.5\n", ""},
		{`do --db 2 --json zrange h 0 -1 withscores`, 0, `[[{"base64":"/w=="},"-inf"],["b",1.5]]` + "\n", ""},
		{`do xadd s 1-1 f v`, 0, "1-1", ""},
		{`do xrange s - +`, 0, "1-1\n  f\tv\n", ""},
		{`do lpop h`, exitError, "", "WRONGTYPE"},
		{`do nosuch`, exitUsage, "", "unknown command"},
		{`do multi`, exitUsage, "", "Redis port"},
		{`do --db 16 get a`, exitUsage, "", "--db"},
		{`do rpush l --json`, exitUsage, "", "before the command"},
		{`do -- rpush l --json`, 0, "1\n", ""},
		{`get h`, exitError, "", "ostraka do hgetall h"},
		{`scan`, 0, "h\t(hash of 2)\nl\t(list of 1)\ns\t(stream of 1)\n", ""},
		{`export --format csv h`, exitError, "key,value,key_base64,value_base64,version,ttl_ms,lease,lease_base64\n",
			"left out 1 collection"},
	} {
		got := s.run("", row.line)
		if got.code != row.code || got.out != row.out || !strings.Contains(got.errOut, row.say) {
			t.Errorf("%s: %+v", row.line, got)
		}
	}
	s.must("", "do --db 2 set elsewhere 1")
	if got := s.run("", "export --format csv"); got.code != exitError || !strings.Contains(got.errOut, "databases 1 to") {
		t.Errorf("CSV with keys in another database: %+v", got)
	}
	if got := s.must("do lrange l 0 -1\n", "repl"); got != "--json\n" {
		t.Errorf("in the repl: %q", got)
	}
	got := s.run(s.must("", "scan --json h"), "import -")
	if got.code != exitError || s.must("", "do hlen h") != "2\n" {
		t.Errorf("importing a scan, which has no members: %+v", got)
	}
}

// fillCollections writes 10 keys: every type with several pages, and what else only Redis commands can write.
func (s shell) fillCollections() {
	var members, pairs []string
	for i := range 1200 {
		members, pairs = append(members, fmt.Sprint("member", i)), append(pairs, fmt.Sprint(i, ".5 member", i))
	}
	many, scored := strings.Join(members, " "), strings.Join(pairs, " ")
	s.must(strings.Join([]string{"set plain 1", `do set "" nameless`, "do rpush list " + many, "do expire list 9000",
		`do sadd set $'\xff' ` + many, "do zadd zset " + scored, "do --db 3 hset hash " + scored,
		"do setbit plain 200000 1", "do --db 3 set plain 3 ex 9000", `do --db 15 rpush "" a`,
		"do xadd stream 1-1 a b", "do xadd stream 2-1 c d e f", "do xadd stream 3-1 g h", "do xdel stream 3-1",
		"do xgroup create stream g 0", "do xreadgroup group g reader count 1 streams stream '>'",
		"do xgroup createconsumer stream g idle", "do xgroup create empty g $ mkstream"}, "\n"), "repl")
}

var varying = regexp.MustCompile(`"version":\d+,?|("ttl_ms":)\d+|("pending".*)"\d+",`)

// contents is an export without versions and times.
func (s shell) contents() string { return varying.ReplaceAllString(s.must("", "export"), "$1$2") }

func (s shell) expectContents(want string) {
	s.Helper()
	got, wanted := strings.Split(s.contents(), "\n"), strings.Split(want, "\n")
	for i := range max(len(got), len(wanted)) {
		if i >= min(len(got), len(wanted)) || got[i] != wanted[i] {
			s.Fatalf("line %d: got %.200q, want %.200q", i+1, got[i:], wanted[i:])
		}
	}
}

func TestExportAndImportCollections(t *testing.T) {
	from, to := newShell(t, 2), newShell(t, 3)
	from.fillCollections()
	exported, want := from.must("", "export"), from.contents()
	to.must("do rpush set old\ndo --db 3 hset hash old 1", "repl")
	to.must(`{"key":"zset","value":"replaced"}`+"\n"+exported, "import - --batch 2")
	to.expectContents(want)
	for line, want := range map[string]string{"do llen list": "1200\n", "do zscore zset member7": "7.5\n",
		"do --db 3 hlen hash": "1200\n", `do get ""`: "nameless",
		"do xpending stream g": "1\n1-1\n1-1\n  reader\t1\n"} {
		if got := to.must("", line); got != want {
			t.Errorf("%s: %q", line, got)
		}
	}
	// A retry or --resume repeats the lines from anywhere on.
	lines := slices.Collect(strings.Lines(exported))
	for i := 1; i < len(lines); i += 3 {
		to.must(strings.Join(lines[i:], ""), "import -")
		to.expectContents(want)
	}
	for _, bad := range []string{`{"key":"k","type":"tree","members":["a"]}`,
		`{"key":"k","type":"hash","members":["a"]}`,
		`{"key":"k","value":"v","redis_db":16}`, `{"key":"k","type":"zset","members":["a","high"]}`} {
		if got := to.run(bad, "import -"); got.code != exitError || !strings.Contains(got.errOut, "line 1") {
			t.Errorf("%s: %+v", bad, got)
		}
	}
}

func TestLongStringsAreExportedAndBackedUp(t *testing.T) {
	from, to, target := newShell(t, 1), newShell(t, 1), t.TempDir()
	from.must("do setrange a 9000000 x\ndo setbit a 1 1\ndo --db 3 setbit b 80000000 0\ndo setrange c 20000 y", "repl")
	want := from.contents()
	from.must("", "backup create "+target)
	to.must("", "backup restore "+target)
	to.expectContents(want)
	to.must("", "do flushall")
	to.must(from.must("", "export"), "import -")
	to.expectContents(want)
	if got := to.must("do bitcount a\ndo --db 3 strlen b\ndo bitcount c", "repl"); got != "5\n10000001\n5\n" {
		t.Errorf("after the import: %q", got)
	}
}

// pages counts those of all collections.
func (s shell) pages() (n int64) {
	c := s.cluster.Client(s.T)
	defer c.Close()
	if err := c.BackupScan(s.Context(), 1, func(page *pb.BackupScanResponse) error {
		n += page.GetPages()
		return nil
	}); err != nil {
		s.Fatal(err)
	}
	return n
}

func (s shell) awaitPages(want int64) {
	s.Helper()
	for deadline := time.Now().Add(time.Minute); s.pages() != want; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.Fatalf("%d pages are stored, want %d", s.pages(), want)
		}
	}
}

func TestBackupAndRestoreCollections(t *testing.T) {
	from, to, target := newShell(t, 2), newShell(t, 3), t.TempDir()
	from.fillCollections()
	want, pages := from.contents(), from.pages()
	if got := from.must("", "backup create "+target); !strings.Contains(got, "10 keys") || pages < 20 {
		t.Errorf("with %d pages: %s", pages, got)
	}
	from.must("", "backup verify "+target)

	to.must("", "do --db 9 set other 1")
	if got := to.run("", "backup restore "+target); !strings.Contains(got.errOut, "already holds keys") {
		t.Errorf("into a cluster with a key in database 9: %+v", got)
	}
	to.must("", "do flushall")
	if got := to.must("", "backup restore "+target); !strings.Contains(got, "restored 10 keys") {
		t.Error(got)
	}
	to.expectContents(want)
	to.awaitPages(pages)

	// The cluster still has the backup's pages, under another key and changed.
	from.must("do rename list {list}renamed\ndo ltrim {list}renamed 500 -1\ndo zremrangebyrank zset 0 600", "repl")
	from.must("", "backup restore --force "+target)
	from.must("", "del {list}renamed")
	from.awaitPages(pages)
	from.expectContents(want)
}

func TestFollowerCarriesCollections(t *testing.T) {
	from, to, dir := newShell(t, 2), newShell(t, 1), t.TempDir()
	ctx, stop := context.WithCancel(t.Context())
	followed := make(chan outcome)
	go func() {
		var out strings.Builder
		a := &app{out: &out, err: io.Discard, connect: connect,
			lookupEnv: func(string) (string, bool) { return "", false }}
		args := []string{"backup", "follow", dir, "--endpoints", from.cluster.Endpoints()[0]}
		followed <- outcome{code: a.run(ctx, args)}
	}()
	for !strings.Contains(from.run("", "backup list "+dir).out, "complete") {
		time.Sleep(10 * time.Millisecond)
	}
	from.fillCollections()
	from.must("do publish news x\ndo script load return\ndo lpop list 300", "repl")
	want, pages := from.contents(), from.pages()
	from.must("do sunionstore {set}expiring set\ndo pexpire {set}expiring 1500", "repl") // expires before the restore
	time.Sleep(2 * time.Millisecond)
	until := time.Now()
	time.Sleep(2 * time.Millisecond)
	from.must("do del zset\ndo rpush list later", "repl")
	if stop(); (<-followed).code != exitDone {
		t.Fatal("the follower has failed")
	}
	for from.run("", "exists {set}expiring").code == exitDone {
		time.Sleep(20 * time.Millisecond)
	}
	got := to.must("", fmt.Sprint("backup restore ", dir, " --ignore-cuts --until ", until.UnixMilli()))
	if !strings.Contains(got, "restored 10 keys") || !strings.Contains(got, "left out 1 key") {
		t.Error(got)
	}
	to.expectContents(want)
	to.awaitPages(pages)
}
