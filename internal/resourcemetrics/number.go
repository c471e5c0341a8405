package resourcemetrics

import "math"

// usualNumber reads a value and a time such as "1.048576e+06 1700000000123" in one pass; strconv
// would be half the decoder's time. It declines whatever it cannot convert exactly: a mantissa
// below 2^53 and a power of ten up to 1e22 are exact, so their product is rounded correctly.
func (s *Sample) usualNumber(text []byte) bool {
	const maxDigits, maxPower = 18, 22
	mantissa, whole, text := digits(0, text)
	var fraction, count int
	if rest, ok := cutPrefix(text, "."); ok {
		mantissa, fraction, text = digits(mantissa, rest)
	}
	var exponent, millis int64
	if rest, ok := cutPrefix(text, "e+"); ok {
		if exponent, count, text = digits(0, rest); count != 2 {
			return false
		}
	}
	if rest, ok := cutPrefix(text, " "); ok {
		millis, count, text = digits(0, rest)
	}
	power := int(exponent) - fraction
	if len(text) > 0 || whole == 0 || max(whole+fraction, count) > maxDigits || mantissa >= 1<<53 || power > maxPower {
		return false
	}
	if s.TimeMillis = millis; power < 0 {
		s.Value = float64(mantissa) / math.Pow10(-power)
	} else {
		s.Value = float64(mantissa) * math.Pow10(power)
	}
	return true
}

// digits appends the digits at the start of text to n, which may overflow.
func digits(n int64, text []byte) (value int64, count int, rest []byte) {
	for ; count < len(text) && text[count]-'0' <= 9; count++ {
		n = n*10 + int64(text[count]-'0')
	}
	return n, count, text[count:]
}
