package resourcemetrics

import (
	"encoding/binary"
	"math"
	"math/bits"
)

// fastNumber parses a value and a timestamp such as "1.048576e+06 1700000000123" in one pass, in about
// a third of strconv's time (BenchmarkNumber). It returns false for input that it cannot round exactly
// as strconv does.
func (s *Sample) fastNumber(text []byte) bool {
	const maxDigits = 18 // always fits in an int64
	mantissa, wholeDigits, text := digits(0, text)
	var fractionDigits, count int
	if rest, ok := cutPrefix(text, "."); ok {
		mantissa, fractionDigits, text = digits(mantissa, rest)
	}

	var exponent, millis int64
	if rest, ok := cutPrefix(text, "e+"); ok {
		exponent, count, text = digits(0, rest)
		if count != 2 {
			return false
		}
	}

	if rest, ok := cutPrefix(text, " "); ok {
		millis, count, text = digits(0, rest)
	}
	if len(text) > 0 || wholeDigits == 0 || max(wholeDigits+fractionDigits, count) > maxDigits {
		return false
	}

	// A mantissa below 2^53 and a power of ten up to 1e22 are exact as floats, so their
	// product and quotient are rounded only once.
	power := int(exponent) - fractionDigits
	exact := mantissa < 1<<53
	switch {
	case power < 0 && exact:
		s.Value = float64(mantissa) / math.Pow10(-power)
	case power < 0: // a container's start time has 17 digits
		s.Value = quotient(uint64(mantissa), uint64(math.Pow10(-power)))
	case power <= 22 && exact:
		s.Value = float64(mantissa) * math.Pow10(power)
	default:
		return false
	}
	s.TimeMillis = millis
	return true
}

// quotient returns the float nearest to a/b. Neither may be zero.
func quotient(a, b uint64) float64 {
	shiftA := bits.LeadingZeros64(a)
	shiftB := bits.LeadingZeros64(b)
	a <<= shiftA
	b <<= shiftB
	q, remainder := bits.Div64(a>>1, a<<63, b)
	// q has ten more bits than a float64 mantissa. The lowest records a remainder, to break ties.
	return math.Ldexp(float64(q|min(remainder, 1)), shiftB-shiftA-63)
}

// digits reads the decimal digits at the start of text as further digits of n. The value may overflow,
// so the caller must check count.
func digits(n int64, text []byte) (value int64, count int, rest []byte) {
	if len(text) >= 8 {
		if eight, ok := eightDigits(binary.LittleEndian.Uint64(text)); ok {
			n = n*1e8 + eight
			count = 8
		}
	}
	for ; count < len(text) && text[count]-'0' <= 9; count++ {
		n = n*10 + int64(text[count]-'0')
	}
	return n, count, text[count:]
}

// eightDigits converts eight bytes at once, the first in the lowest bits, if all are digits.
func eightDigits(w uint64) (value int64, ok bool) {
	const each = 0x0101010101010101
	w ^= '0' * each // each digit becomes its value
	// A byte is at most 9 if its upper four bits are clear both before and after adding 6.
	ok = (w|(w+6*each))&(0xf0*each) == 0
	// Combine neighbours into numbers of two digits, then four, then eight.
	w = (w*10 + w>>8) & 0x00ff00ff00ff00ff
	w = (w*100 + w>>16) & 0x0000ffff0000ffff
	return int64(uint32(w*10000 + w>>32)), ok
}
