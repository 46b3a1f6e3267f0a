package main

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
)

// sizePlaceholder in back quotes in the usage of an integer flag makes it a size, which takes units.
const sizePlaceholder = "bytes"

// checkNumbers gives every numeric flag the same syntax, whether its value comes from the command line, the
// environment or a file. A number that does not fit its flag is an error.
func checkNumbers(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		placeholder, _ := pflag.UnquoteUsage(f)
		switch f.Value.Type() {
		case "duration":
			f.Value = numberFlag{f.Value, normalizeDuration}
		case "float32", "float64":
			f.Value = numberFlag{f.Value, normalizeFloat}
		case "int", "int32", "int64", "uint", "uint16", "uint32", "uint64":
			if placeholder == sizePlaceholder {
				f.Value = numberFlag{f.Value, normalizeSize}
			} else {
				f.Value = numberFlag{f.Value, normalizeInteger}
			}
		}
	})
}

// numberFlag translates what people write into what the flag's own parser reads.
type numberFlag struct {
	pflag.Value
	normalize func(text string) (string, error)
}

// Set implements pflag.Value.
func (n numberFlag) Set(text string) error {
	text, err := n.normalize(strings.TrimSpace(text))
	if err != nil {
		return err
	}
	switch err := n.Value.Set(text); {
	case err == nil:
		return nil
	case errors.Is(err, strconv.ErrRange):
		return errOutOfRange
	case strings.HasPrefix(n.Type(), "uint"):
		return errors.New("expected a whole number that is not negative")
	}
	return errors.New("expected a whole number")
}

var errOutOfRange = errors.New("out of range")

const decimalPattern = `[+-]?(?:\d+\.?\d*|\.\d+)`

var (
	decimal      = regexp.MustCompile(`^` + decimalPattern + `$`)
	sizeSyntax   = regexp.MustCompile(`^(` + decimalPattern + `) *([A-Za-z]*)$`)
	leadingZeros = regexp.MustCompile(`^([+-]?)0+(\d)`)
)

// normalizeInteger drops leading zeros: pflag would read 010 as 8.
func normalizeInteger(text string) (string, error) {
	return leadingZeros.ReplaceAllString(text, "$1$2"), nil
}

func normalizeFloat(text string) (string, error) {
	if f, err := strconv.ParseFloat(text, 64); err != nil || math.IsNaN(f) || math.IsInf(f, 0) {
		return "", errors.New("expected a finite number")
	}
	return text, nil
}

func normalizeDuration(text string) (string, error) {
	d, err := parseDuration(text)
	return d.String(), err
}

// parseDuration reads a Go duration, or a bare number as seconds.
func parseDuration(text string) (time.Duration, error) {
	if decimal.MatchString(text) {
		text += "s"
	}
	d, err := time.ParseDuration(text)
	if err != nil || d == 0 && strings.ContainsAny(text, "123456789") { // zero often means "no limit"
		return 0, errors.New("expected seconds or a duration such as 500ms, 10m or 24h, of at most 292 years")
	}
	return d, nil
}

// sizeUnits lacks a bare K, M or G, which means 1000 in some programs and 1024 in others.
var sizeUnits = map[string]int64{
	"": 1, "b": 1,
	"kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12,
	"kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40,
}

// normalizeSize turns "512MiB", "1.5 GiB" or "2GB" into a number of bytes.
func normalizeSize(text string) (string, error) {
	parts := sizeSyntax.FindStringSubmatch(text)
	if parts == nil || sizeUnits[strings.ToLower(parts[2])] == 0 {
		return "", errors.New("expected a size such as 4096, 512KiB, 4GiB or 4GB")
	}
	unit := sizeUnits[strings.ToLower(parts[2])]
	size, ok := new(big.Rat).SetString(parts[1])
	if !ok {
		return "", errOutOfRange
	}
	size.Mul(size, big.NewRat(unit, 1))
	whole := new(big.Int).Quo(size.Num(), size.Denom())
	if !size.IsInt() && (unit == 1 || whole.Sign() == 0) { // 1.1GiB is not whole either, but its meaning is clear
		return "", errors.New("expected a whole number of bytes")
	}
	return whole.String(), nil
}

// inRange returns a usage error unless a flag's value is in [least, most].
func inRange[T int | int64](flag string, value, least, most T) error {
	if value < least || value > most {
		return usagef("--%s must be between %d and %d, not %d", flag, least, most, value)
	}
	return nil
}

// counted is "1 shard" or "3 shards".
func counted(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return fmt.Sprint(n, " ", what)
}
