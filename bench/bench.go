// Package bench is the load generator behind `ostraka bench`: it drives a Target with a mix of reads and
// writes, and reports throughput and latencies.
//
// A closed loop (Config.Rate 0) has a fixed number of callers, each of which sends its next call when the last
// was answered: it finds the most that the target can do. It hides stalls, since a target that stands still is
// also asked nothing. An open loop (Config.Rate above 0) has a timetable instead: calls are due at fixed
// intervals whatever the target does, and a latency counts from the moment the call was due, so that a stall
// of a second shows in all the calls that were due meanwhile ("coordinated omission" is what leaving them out
// is called).
//
// ForClient makes a Target of an Ostraka client, and other databases can be driven alike for comparison. Reserve
// keeps a run's keys apart from the other data in a cluster. Run owns its goroutines: the callers and one for
// progress, all ended when it returns. Read Run first, then load.go.
package bench

import (
	"context"
	"fmt"
	"runtime/debug"
	"strconv"
	"time"
)

// Target is what is measured. Its methods are called by many goroutines; keys and values are valid during the
// call only. They return how many of the keys failed, and one of the errors.
type Target interface {
	// Read reads the keys in one call. A key that does not exist is no failure.
	Read(ctx context.Context, keys [][]byte) (failed int, err error)
	// Write sets each key to the value of the same index, in one call.
	Write(ctx context.Context, keys, values [][]byte) (failed int, err error)
}

// Config describes a load. Start from DefaultConfig.
type Config struct {
	// Clients is the number of concurrent callers. In an open loop it bounds the calls in flight: calls that
	// are due while all callers wait are late, and their latencies say so.
	Clients int
	// Duration of the measurement, and of the same load before it that is not measured.
	Duration, WarmUp time.Duration
	// Keys is the number of different keys, drawn uniformly.
	Keys int
	// KeySize and ValueSize in bytes. A key is KeyPrefix and a hexadecimal number, so that KeySize bounds Keys.
	KeySize, ValueSize int
	// KeyPrefix begins every key. Run overwrites keys and leaves them behind: see Reserve for a target with other data.
	KeyPrefix string
	// Writes is the share of calls that write, 0..1; the others read.
	Writes float64
	// Batch is the number of keys in each call.
	Batch int
	// Rate is the number of keys a second to be asked for in an open loop; 0: a closed loop.
	Rate float64
	// Seed makes the sequence of keys, values and kinds of each caller repeatable.
	Seed uint64
	// Preload writes every key once before the load, so that reads find something.
	Preload bool
	// Progress is called about once a second, from one goroutine, while Run runs; nil: never.
	Progress func(Progress)
}

// DefaultConfig is the load that Ostraka's figures are stated for.
func DefaultConfig() Config {
	return Config{
		Clients:   64,
		Duration:  10 * time.Second,
		WarmUp:    time.Second,
		Keys:      100_000,
		KeySize:   16,
		ValueSize: 128,
		Writes:    1,
		Batch:     1,
		Seed:      1,
	}
}

// ConfigError names an invalid field of a Config.
type ConfigError struct{ Field, Message string }

func (e *ConfigError) Error() string { return fmt.Sprintf("bench: %s: %s", e.Field, e.Message) }

// Limits of a Config. Beyond them the generator would run out of memory, or no cluster would take the keys.
const (
	clientsMax   = 1 << 20
	keySizeMax   = 32 << 10
	valueSizeMax = 64 << 20
	rateMax      = 1e9
	// inFlightKeysMax and inFlightBytesMax bound the keys of all calls in flight, for each of which there is a buffer.
	inFlightKeysMax  = 1 << 24
	inFlightBytesMax = 1 << 32
)

// Validate returns a *ConfigError for the first invalid field, as Run would.
func (c *Config) Validate() error {
	inFlight := float64(c.Clients) * float64(c.Batch)
	rules := []struct {
		bad            bool
		field, message string
	}{
		{c.Clients < 1 || c.Clients > clientsMax, "clients", fmt.Sprintf("must be from 1 to %d", clientsMax)},
		{c.Duration <= 0, "duration", "must be positive"},
		{c.WarmUp < 0, "warm-up", "must not be negative"},
		{c.Keys < 1, "keys", "must be at least 1"},
		{c.KeySize < 1 || c.KeySize > keySizeMax, "key size", "must be from 1 byte to 32 KiB"},
		{c.KeySize < len(c.KeyPrefix)+c.keyDigits(), "key size", c.keySizeNeeded(len(c.KeyPrefix))},
		{c.ValueSize < 0 || c.ValueSize > valueSizeMax, "value size", "must be from 0 to 64 MiB"},
		{!(c.Writes >= 0 && c.Writes <= 1), "writes", "must be from 0 to 1"},
		{c.Batch < 1, "batch", "must be at least 1"},
		{inFlight > inFlightKeysMax, "batch", fmt.Sprintf("times clients must be at most %d", inFlightKeysMax)},
		{inFlight*float64(c.KeySize) > inFlightBytesMax, "batch", "times clients times key size must be at most 4 GiB"},
		{!(c.Rate >= 0 && c.Rate <= rateMax), "rate", fmt.Sprintf("must be from 0 to %.0f", rateMax)},
	}
	for _, r := range rules {
		if r.bad {
			return &ConfigError{r.field, r.message}
		}
	}
	return nil
}

// ValidateShared is Validate for a load whose prefix Reserve will choose: the keys need room for one.
func (c *Config) ValidateShared() error {
	if c.Keys > 0 && c.KeySize > 0 && c.prefixRoom() < 1 {
		return &ConfigError{"key size", c.keySizeNeeded(1) + " and a prefix"}
	}
	return c.Validate()
}

// keyDigits is the length of the highest key number.
func (c *Config) keyDigits() int { return len(strconv.FormatInt(int64(c.Keys-1), 16)) }

// prefixRoom is the number of bytes in a key that its number does not need.
func (c *Config) prefixRoom() int { return c.KeySize - c.keyDigits() }

func (c *Config) keySizeNeeded(prefix int) string {
	return fmt.Sprintf("must be at least %d bytes for %d different keys", prefix+c.keyDigits(), c.Keys)
}

// Phase is a part of a run.
type Phase string

// The phases of a run, in order.
const (
	PhasePreload Phase = "preload"
	PhaseWarmUp  Phase = "warm-up"
	PhaseMeasure Phase = "measure"
	// PhaseCleanUp is that of Keyspace.Remove.
	PhaseCleanUp Phase = "clean-up"
)

// Progress is a glance at a run under way.
type Progress struct {
	Phase Phase
	// Elapsed and Total of the phase; Total is 0 for preload and clean-up, which end after a number of keys.
	Elapsed, Total time.Duration
	// Ops and Errors are keys done and failed since the phase began.
	Ops, Errors int64
	// OpsPerSecond since the last call of Progress.
	OpsPerSecond float64
}

// Result is a measurement, in the form that `ostraka bench --json` prints. The latency of a call of several
// keys is one latency.
type Result struct {
	// Ops and Errors are numbers of keys: done, and failed or never begun.
	Ops    int64 `json:"ops"`
	Errors int64 `json:"errors"`
	// Seconds from the first call to the last answer.
	Seconds      float64 `json:"seconds"`
	OpsPerSecond float64 `json:"ops_per_second"`
	Latency      Latency `json:"latency_us"`
	// FirstError is an example of what went wrong; nil: nothing did.
	FirstError error `json:"-"`
}

// Latency is a distribution in microseconds, failed calls included. In an open loop it counts from the moment
// a call was due.
type Latency struct {
	P50  int64 `json:"p50"`
	P90  int64 `json:"p90"`
	P99  int64 `json:"p99"`
	P999 int64 `json:"p999"`
	Max  int64 `json:"max"`
}

// gcPercent is the garbage collector's target while a load runs. The generator holds a few MB, for which Go's default would have it collect all the time, and
// take from the target's processors; a program that has data of its own pays far less.
const gcPercent = 800

// Run drives the target through preload, warm-up and measurement. If ctx ends during the measurement, it
// returns what was measured until then, and ctx's error. A failed preload is an error; failed calls of the
// measurement are counted in the result.
func Run(ctx context.Context, cfg Config, target Target) (Result, error) {
	if err := cfg.Validate(); err != nil {
		return Result{}, err
	}
	defer debug.SetGCPercent(debug.SetGCPercent(gcPercent))
	if cfg.Preload {
		if err := preload(ctx, &cfg, target); err != nil {
			return Result{}, fmt.Errorf("bench: preload: %w", err)
		}
	}
	if cfg.WarmUp > 0 {
		warmUp := newLoad(&cfg, target, PhaseWarmUp, cfg.WarmUp)
		warmUp.run(ctx)
		if err := ctx.Err(); err != nil {
			return Result{}, err
		}
	}
	measured := newLoad(&cfg, target, PhaseMeasure, cfg.Duration)
	measured.run(ctx)
	return measured.result(), ctx.Err()
}
