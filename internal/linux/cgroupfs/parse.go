package cgroupfs

import "bytes"

// The keys that Read reads from memory.stat and cpu.stat. Their values are returned in this order.
var (
	v1Names = []string{
		"total_inactive_file", "total_rss", "total_pgfault", "total_pgmajfault", "hierarchical_memory_limit", "total_swap", "hierarchical_memsw_limit",
		"total_active_file",
	}
	v2Names    = []string{"inactive_file", "anon", "pgfault", "pgmajfault", "file", "active_file"}
	v2CPUNames = []string{"usage_usec"}
)

// parseNumber parses an unsigned decimal. Anything else, including "max", is unknown.
func parseNumber(data []byte) Value {
	data = bytes.TrimSpace(data)
	if len(data) == 0 || len(data) > 20 {
		return Value{}
	}
	var n uint64
	for _, c := range data {
		digit := uint64(c - '0')
		if c < '0' || c > '9' || n > (1<<64-1-digit)/10 {
			return Value{}
		}
		n = n*10 + digit
	}
	return Value{n, true}
}

// parseStat parses "name value" lines and stores the value of names[i] in into[i].
func parseStat(data []byte, names []string, into []Value) {
	clear(into)
	for len(data) > 0 {
		line := data
		if i := bytes.IndexByte(data, '\n'); i >= 0 {
			line = data[:i]
			data = data[i+1:]
		} else {
			data = nil
		}
		space := bytes.IndexByte(line, ' ')
		if space < 0 {
			continue
		}
		for i, name := range names {
			if string(line[:space]) == name {
				into[i] = parseNumber(line[space+1:])
				break
			}
		}
	}
}

// parsePressure parses a PSI file:
//
//	some avg10=0.00 avg60=0.12 avg300=0.00 total=1234
//	full avg10=0.00 avg60=0.00 avg300=0.00 total=0
//
// /proc/pressure/cpu may lack the second line.
func parsePressure(data []byte) Pressure {
	var p Pressure
	for len(data) > 0 {
		line := data
		if i := bytes.IndexByte(data, '\n'); i >= 0 {
			line = data[:i]
			data = data[i+1:]
		} else {
			data = nil
		}
		if rest, ok := bytes.CutPrefix(line, []byte("some ")); ok {
			p.Known = parsePressureStats(rest, &p.Some)
		} else if rest, ok := bytes.CutPrefix(line, []byte("full ")); ok {
			parsePressureStats(rest, &p.Full)
		}
	}
	if !p.Known {
		return Pressure{}
	}
	return p
}

// parsePressureStats parses the fields of one PSI line, and reports whether the line has a valid total.
func parsePressureStats(line []byte, stats *PressureStats) bool {
	hasTotal := false
	for len(line) > 0 {
		field := line
		if i := bytes.IndexByte(line, ' '); i >= 0 {
			field = line[:i]
			line = line[i+1:]
		} else {
			line = nil
		}
		equals := bytes.IndexByte(field, '=')
		if equals < 0 {
			continue
		}
		value := field[equals+1:]
		switch string(field[:equals]) {
		case "avg10":
			stats.Avg10 = parsePercent(value)
		case "avg60":
			stats.Avg60 = parsePercent(value)
		case "avg300":
			stats.Avg300 = parsePercent(value)
		case "total":
			n := parseNumber(value)
			stats.Total = n.N
			hasTotal = n.Known
		}
	}
	return hasTotal
}

// parsePercent parses a number with two decimals, the kernel's format.
func parsePercent(data []byte) float64 {
	whole, fraction, _ := bytes.Cut(data, []byte{'.'})
	n := parseNumber(whole)
	if !n.Known {
		return 0
	}
	if len(fraction) == 0 {
		return float64(n.N)
	}

	f := parseNumber(fraction)
	if !f.Known || len(fraction) != 2 {
		return 0
	}
	return float64(n.N) + float64(f.N)/100
}
