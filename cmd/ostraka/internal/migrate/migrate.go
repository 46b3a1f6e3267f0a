// Package migrate copies the keys of a Redis into a cluster, from its files or from a running server, and can then
// follow that server's writes.
//
//	snapshot file ─────┐
//	PSYNC: snapshot ───┼─► rdb ─────► loader ──┐
//	SCAN and DUMP ─────┘                       ├─► Target
//	PSYNC: stream ─────┬─► rewrite ─► applier ─┘
//	append-only file ──┘
//
// Each key replaces its namesake, so an import may be repeated. A key of a snapshot does so in one step, and readers
// never see a part of it. Memory use does not depend on the number or size of the keys. Start with Importer.
package migrate

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/ostraka-db/ostraka/proto/rdb"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
)

const (
	// stringBytesMax is the highest value limit that a cluster can have. Below it, the cluster decides.
	stringBytesMax = 64 << 20
	// setBytesMax is the default value limit. A longer string is sent in parts.
	setBytesMax = 8 << 20
	bufferBytes = 64 << 10
	// headerBytes is enough to tell a file's format.
	headerBytes = 32
	// What is sent and not yet acknowledged is at most flightBytesMax in requestsMax requests.
	flightBytesMax = 16 << 20
	requestsMax    = 256
)

var limits = rdb.Limits{StringBytesMax: stringBytesMax, SetBytesMax: setBytesMax, UnusedFieldTTLs: true}

// Target is the cluster: a *client.Client.
type Target interface {
	DoAll(ctx context.Context, p *redis.Program, reply func(raw []byte, err error))
}

// Options configure an Importer.
type Options struct {
	// RetryFor limits each request to the target, and the attempts to reconnect to a source.
	RetryFor time.Duration
	// Say receives each skipped key with the reason, and other notices. It is called from several goroutines.
	Say func(message string)
}

// Status says how far an import is.
type Status struct {
	Keys int64 `json:"keys"`
	// Expired counts the keys whose deadline had passed, and Skipped what could not be imported.
	Expired int64 `json:"expired"`
	Skipped int64 `json:"skipped"`
	// Bytes is how much of the files, snapshots or payloads has been read.
	Bytes int64 `json:"bytes"`

	// Following is set once all keys are copied, and the sources' writes are being applied.
	Following bool  `json:"following"`
	Commands  int64 `json:"commands"`
	// Split counts the transactions and MSETs that were not applied atomically, because they are too large or, below
	// format level 5, span shards.
	Split int64 `json:"split"`
	// LagBytes is how much of the sources' replication streams is not applied yet. LagSeconds is the age of the oldest
	// such byte. LagKnown is false while a source does not tell its offset.
	LagBytes   int64   `json:"lag_bytes"`
	LagSeconds float64 `json:"lag_seconds"`
	LagKnown   bool    `json:"lag_known"`

	// SourceKeys and TargetKeys are the numbers of keys in the imported databases at the end; nil: not known.
	SourceKeys *int64 `json:"source_keys,omitempty"`
	TargetKeys *int64 `json:"target_keys,omitempty"`
}

// Importer is one import. Status may be called from any goroutine.
type Importer struct {
	target Target
	o      Options
	flight *semaphore.Weighted

	mu      sync.Mutex
	status  Status
	written deadlines
	// lags has an element for each source that will be followed.
	lags []*lag
}

// New returns an Importer, for one call of Files, Pipe or Live.
func New(target Target, o Options) *Importer {
	return &Importer{target: target, o: o, flight: semaphore.NewWeighted(flightBytesMax),
		written: deadlines{began: time.Now().UnixMilli(), counts: make(map[int64]int64)}}
}

// Status returns the current counts.
func (im *Importer) Status() Status {
	im.mu.Lock()
	defer im.mu.Unlock()
	s := im.status
	s.Following, s.LagKnown = len(im.lags) > 0, len(im.lags) > 0
	for _, l := range im.lags {
		l.addTo(&s)
	}
	return s
}

func (im *Importer) update(change func(*Status)) {
	im.mu.Lock()
	defer im.mu.Unlock()
	change(&im.status)
}

func (im *Importer) say(format string, args ...any) { im.o.Say(fmt.Sprintf(format, args...)) }

func (im *Importer) skip(why error) {
	im.update(func(s *Status) { s.Skipped++ })
	im.say("skipped: %v", why)
}

func keyError(db int, name []byte, err error) error {
	return fmt.Errorf("key %.200q of database %d: %w", name, db, err)
}

// Pipe imports a snapshot that can be read only once.
func (im *Importer) Pipe(ctx context.Context, pipe io.Reader) error {
	in := bufio.NewReaderSize(pipe, bufferBytes)
	if header, _ := in.Peek(headerBytes); isLog(header) {
		return errPipedLog
	}
	r, err := im.copySnapshot(ctx, in)
	if err != nil {
		return err
	}
	if _, err := in.Peek(1); err == nil {
		return fmt.Errorf("data follows the snapshot: %w", errPipedLog)
	}
	if r.AppendOnlyBase {
		im.say(partOfDirectory)
	}
	return nil
}

var errPipedLog = errors.New("an append-only file can't be read from a pipe: save it, and import the file")

func (im *Importer) copySnapshot(ctx context.Context, in *bufio.Reader) (*rdb.Reader, error) {
	var read int64
	r, err := im.loadSnapshot(ctx, in, func(*rdb.Key) bool { read++; return true })
	if err != nil {
		return nil, err
	}
	return r, im.compare(ctx, AllDatabases, comparison{source: read, required: im.unexpired()})
}

// Live imports a running server, or all primaries of the Redis Cluster that it belongs to. With follow, it then applies
// their writes until ctx ends, which is no error.
func (im *Importer) Live(ctx context.Context, seed Source, follow bool) error {
	sources, err := seed.primaries(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", seed.Address, err)
	}
	g, running := errgroup.WithContext(ctx)
	replicas := make([]*replica, len(sources))
	for i, source := range sources {
		replicas[i] = &replica{im: im, source: source, follow: follow}
		if follow {
			im.update(func(*Status) { im.lags = append(im.lags, &replicas[i].lag) })
		}
	}
	for _, r := range replicas {
		g.Go(func() error {
			if err := r.run(running); err != nil {
				return fmt.Errorf("%s: %w", r.source.Address, err)
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	if follow { // it was ended by ctx
		var cancel func()
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), dialTimeout)
		defer cancel()
	}
	return im.compareLive(ctx, replicas)
}

// do runs a program, and passes on each reply. Error replies, also those within a transaction's, are resp.Errors.
func (im *Importer) do(ctx context.Context, p *redis.Program, reply func(resp.Value, error)) {
	ctx, cancel := context.WithTimeout(ctx, im.o.RetryFor)
	defer cancel()
	p.Protocol = resp.RESP2
	im.target.DoAll(ctx, p, func(raw []byte, err error) {
		var v resp.Value
		if err == nil {
			v, _, err = resp.Parse(raw)
		}
		if err == nil {
			err = v.Err()
		}
		for i := 0; p.Atomic && err == nil && i < len(v.Elements); i++ {
			err = v.Elements[i].Err()
		}
		reply(v, err)
	})
}

// transact runs commands as one transaction.
func (im *Importer) transact(ctx context.Context, db int, commands []byte) (replies []resp.Value, err error) {
	im.do(ctx, &redis.Program{Database: db, Atomic: true, Commands: commands}, func(v resp.Value, e error) {
		replies, err = v.Elements, e
	})
	return replies, err
}

// integers runs commands that reply with integers.
func (im *Importer) integers(ctx context.Context, db int, commands []byte) (replies []int64, err error) {
	im.do(ctx, &redis.Program{Database: db, Commands: commands}, func(v resp.Value, e error) {
		replies, err = append(replies, v.Int), cmp.Or(err, e)
	})
	return replies, err
}

func isUnsupported(err error) bool {
	_, is := errors.AsType[*rdb.UnsupportedError](err)
	return is
}
