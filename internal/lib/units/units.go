// Package units computes and formats the amounts that several views show, so that they agree.
package units

import (
	"math"
	"strconv"
)

// Size formats n bytes with at least two significant digits: 512, 4.0Ki, 37Mi.
func Size[N int64 | uint64](n N) string {
	value, unit := float64(max(n, 0)), ""
	for _, next := range []string{"Ki", "Mi", "Gi", "Ti", "Pi", "Ei"} {
		if value < 1024 {
			break
		}
		value, unit = value/1024, next
	}
	switch {
	case unit == "":
		return strconv.FormatFloat(value, 'f', 0, 64)
	case value < 10:
		return strconv.FormatFloat(math.Floor(value*10)/10, 'f', 1, 64) + unit
	default:
		return strconv.FormatFloat(math.Floor(value), 'f', 0, 64) + unit
	}
}
