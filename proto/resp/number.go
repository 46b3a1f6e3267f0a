package resp

import (
	"bytes"
	"math"
	"strconv"
)

// ParseInt parses an integer as strictly as Redis does: only the form in which it would print that integer, so no
// plus sign, leading zero, space or "-0".
func ParseInt(b []byte) (int64, bool) {
	digits, limit := b, uint64(math.MaxInt64)
	negative := len(b) > 0 && b[0] == '-'
	if negative {
		digits, limit = b[1:], limit+1
	}
	if len(digits) == 0 || len(digits) > 19 || digits[0] == '0' && len(b) > 1 {
		return 0, false
	}
	var n uint64 // 19 digits cannot overflow it
	for _, c := range digits {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = n*10 + uint64(c-'0')
	}
	if n > limit {
		return 0, false
	}
	if negative {
		n = -n
	}
	return int64(n), true
}

// AppendFloat appends f in the notation that Redis 7.2 chooses, with the fewest digits that parse back to f. Redis
// uses Grisu2, which for about one number in a thousand prints other last digits of the same float64.
func AppendFloat(b []byte, f float64) []byte {
	switch {
	case math.IsNaN(f):
		return append(b, "nan"...)
	case math.IsInf(f, 1):
		return append(b, "inf"...)
	case math.IsInf(f, -1):
		return append(b, "-inf"...)
	case f == 0 && math.Signbit(f):
		return append(b, "-0"...)
	case math.Abs(f) <= 1<<62 && f == math.Trunc(f):
		return strconv.AppendInt(b, int64(f), 10)
	}
	var scratch [32]byte
	mantissa, suffix, _ := bytes.Cut(strconv.AppendFloat(scratch[:0], f, 'e', -1, 64), []byte("e"))
	exponent, _ := strconv.Atoi(string(suffix))
	_, fraction, _ := bytes.Cut(mantissa, []byte("."))
	lastDigit := exponent - len(fraction) // the power of ten that the last digit stands for
	if -7 < lastDigit && lastDigit < 8 || -4 < exponent && exponent < 4 {
		return strconv.AppendFloat(b, f, 'f', -1, 64)
	}
	b = append(append(b, mantissa...), 'e')
	if exponent >= 0 {
		b = append(b, '+')
	}
	return strconv.AppendInt(b, int64(exponent), 10)
}
