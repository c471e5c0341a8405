// Package units computes and formats the amounts that several views show, so that they agree.
package units

import (
	"math"
	"strconv"
)

// Size formats n bytes with at least two significant digits: 512, 4.0Ki, 37Mi.
func Size[N int64 | uint64](n N) string {
	value := float64(max(n, 0))
	unit := ""
	for _, next := range []string{"Ki", "Mi", "Gi", "Ti", "Pi", "Ei"} {
		if value < 1024 {
			break
		}
		value /= 1024
		unit = next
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

// Fullness returns the used fraction of a volume as df does: space that is reserved, or that others
// use on a shared filesystem, counts as neither used nor available. The fraction exceeds 1 for a volume
// that has outgrown its capacity. capacity is 0 if it is unknown. ok is false for a volume without space.
func Fullness[N int64 | uint64](used, available, capacity N) (fraction float64, ok bool) {
	whole := float64(used) + float64(available)
	if capacity > 0 && used > capacity {
		whole = float64(capacity)
	}
	if whole <= 0 {
		return 0, false
	}
	return float64(used) / whole, true
}

// Percent converts a fraction, rounding down so that 100 means full.
func Percent(fraction float64) int {
	const epsilon = 1e-9 // 0.29 * 100 is slightly less than 29
	return int(math.Floor(fraction*100 + epsilon))
}
