package memory

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"time"

	"github.com/ostraka-db/ostraka/bench/internal/local"
	"github.com/ostraka-db/ostraka/bench/internal/proc"
)

// redisServer is a Redis process and one connection to it. The four commands that it needs are written out here, to
// keep a Redis library out of the product's module.
type redisServer struct {
	o       options
	process *proc.Process
	conn    net.Conn
	in      *bufio.Reader
}

// startRedis starts a server and waits until it answers, which is after it has read its RDB file.
func startRedis(o options) (*redisServer, error) {
	address, err := local.FreeAddress()
	if err != nil {
		return nil, err
	}
	host, port, _ := strings.Cut(address, ":")
	r := &redisServer{o: o}
	r.process, err = proc.Start(proc.Spec{Name: "redis", LogPath: filepath.Join(o.dir, "redis.log"),
		Line: []string{o.redis, "--bind", host, "--port", port, "--dir", o.dir, "--save", "", "--appendonly", "no"}})
	if err != nil {
		return nil, err
	}
	// Polled more often than proc.Group.Await does, because this wait is what is measured.
	for end := time.Now().Add(2 * time.Minute); time.Now().Before(end) && r.process.Running(); time.Sleep(time.Millisecond) {
		if r.conn == nil {
			if r.conn, err = net.Dial("tcp", address); err != nil {
				continue
			}
			r.in = bufio.NewReader(r.conn)
		}
		answer, err := r.call("PING")
		if err != nil {
			break
		}
		if strings.HasPrefix(answer, "+PONG") {
			return r, nil
		}
	}
	r.stop()
	return nil, fmt.Errorf("no answer at %s: %w", address, r.process.Err())
}

// call sends a command and returns the first line of the answer.
func (r *redisServer) call(command string) (string, error) {
	if _, err := io.WriteString(r.conn, command+"\r\n"); err != nil {
		return "", err
	}
	return r.in.ReadString('\n')
}

func (r *redisServer) stop() {
	if r.conn != nil {
		r.conn.Close()
	}
	_ = r.process.Kill()
}

// restart kills the server and returns the seconds from the start of its next process until that answers.
func (r *redisServer) restart() (seconds float64, err error) {
	r.stop()
	began := time.Now()
	next, err := startRedis(r.o)
	if err != nil {
		return 0, err
	}
	*r, seconds = *next, time.Since(began).Seconds()
	if answer, err := r.call("DBSIZE"); err != nil || strings.TrimSpace(answer) != fmt.Sprintf(":%d", r.o.keys) {
		return 0, fmt.Errorf("DBSIZE after a restart: %q, %v", answer, err)
	}
	return seconds, nil
}

// fill writes all keys in pipelines of a thousand, and has them saved.
func (r *redisServer) fill() error {
	o := r.o
	const pipeline = 1000
	out := bufio.NewWriterSize(r.conn, 256<<10)
	key, value := make([]byte, keyBytes), make([]byte, o.valueBytes)
	for i := 0; i < o.keys; {
		n := min(pipeline, o.keys-i)
		for range n {
			keyOf(key, i)
			fillValue(value, i)
			fmt.Fprintf(out, "*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n", len(key), key, len(value), value)
			i++
		}
		if err := out.Flush(); err != nil {
			return err
		}
		for range n {
			if answer, err := r.in.ReadString('\n'); err != nil || answer != "+OK\r\n" {
				return fmt.Errorf("SET: %q, %v", answer, err)
			}
		}
	}
	if answer, err := r.call("SAVE"); err != nil || !strings.HasPrefix(answer, "+OK") {
		return fmt.Errorf("SAVE: %q, %v", answer, err)
	}
	return nil
}
