package top

import (
	"fmt"
	"io"
	"math"
	"slices"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// A table has fixed columns, followed by those groups of optional columns in which some row has a
// value. The optional values come from the metrics server, which a cluster need not have.
type table struct {
	headers []string
	rows    []row
}

type row struct {
	cells  []any
	groups [][]cell
}

// A cell is the text of an optional column in one row, or "".
type cell struct{ header, text string }

// add appends a row. Every row must have the same columns.
func (t *table) add(fixed []any, groups ...[]cell) { t.rows = append(t.rows, row{fixed, groups}) }

// write requires at least one row.
func (t *table) write(w io.Writer) error {
	for g, group := range t.rows[0].groups {
		filled := func(r row) bool { return slices.ContainsFunc(r.groups[g], func(c cell) bool { return c.text != "" }) }
		if !slices.ContainsFunc(t.rows, filled) {
			continue
		}
		for column := range group {
			t.headers = append(t.headers, group[column].header)
			for i := range t.rows {
				r := &t.rows[i]
				r.cells = append(r.cells, r.groups[g][column].text)
			}
		}
	}
	grid := cli.NewGrid(w, t.headers...)
	for _, r := range t.rows {
		grid.Row(r.cells...)
	}
	return grid.Flush()
}

func shareCells(cpu, memory *uint64, requests, limits v1alpha1.Resources) []cell {
	return []cell{
		{"cpu/req", share(cpu, float64(requests.CPU))},
		{"cpu/lim", share(cpu, float64(limits.CPU))},
		{"mem/req", share(memory, float64(requests.Memory))},
		{"mem/lim", share(memory, float64(limits.Memory))},
	}
}

// detailCells are shown only in the wide format.
func detailCells(d v1alpha1.Details, format cli.Format) []cell {
	if format != cli.Wide {
		return nil
	}
	pressure := ""
	if p := d.Pressure; p != nil {
		text := func(percent *float64) string {
			if percent == nil {
				return "-"
			}
			return fmt.Sprintf("%.0f%%", *percent)
		}
		pressure = text(p.CPU) + "/" + text(p.Memory) + "/" + text(p.IO)
	}
	return []cell{{"rss", size(unsigned(d.RSSBytes))}, {"pressure", pressure}}
}

// networkCells are shown only in the wide format.
func networkCells(n *v1alpha1.Network, format cli.Format) []cell {
	if format != cli.Wide {
		return nil
	}
	cells := []cell{{header: "rx/s"}, {header: "tx/s"}}
	if n != nil {
		cells[0].text = size(unsigned(&n.Receive))
		cells[1].text = size(unsigned(&n.Transmit))
	}
	return cells
}

func usageHistoryCells(h *v1alpha1.History) []cell {
	return slices.Concat(seriesCells("cpu", orZero(h).CPU, millicores), seriesCells("mem", orZero(h).Memory, size))
}

func seriesCells(name string, s *v1alpha1.Series, format func(*uint64) string) []cell {
	cells := []cell{{header: name + "-mean"}, {header: name + "-peak"}, {header: name + "-trend"}}
	if s != nil {
		cells[0].text = format(unsigned(&s.Mean))
		cells[1].text = format(unsigned(&s.Peak))
		cells[2].text = sparkline(s.Peaks)
	}
	return cells
}

func growthCells(g *v1alpha1.Growth) []cell {
	cells := []cell{{header: "growth"}, {header: "full-in"}}
	if g == nil {
		return cells
	}
	if rate := g.BytesPerSecond; rate != nil {
		sign := "+"
		if *rate < 0 {
			sign = "-"
		}
		bytesPerHour := min(math.Abs(*rate)*3600, 1<<63)
		cells[0].text = sign + cli.Size(uint64(bytesPerHour)) + "/h"
	}
	// A volume that has reached its size needs no forecast, and is not even full unless a quota enforces the size.
	cells[1].text = "-"
	if g.TimeUntilFull != nil && g.TimeUntilFull.Duration > 0 {
		cells[1].text = duration.HumanDuration(g.TimeUntilFull.Duration)
	}
	return cells
}

// sparkline draws peaks from zero to their maximum, in at most 16 characters. Each shows the highest
// of its buckets, or a dot if none was measured.
func sparkline(peaks []*int64) string {
	const width = 16
	levels := []rune("▁▂▃▄▅▆▇█")
	if n := len(peaks); n > 0 && peaks[n-1] == nil { // the current minute may have just begun
		peaks = peaks[:n-1]
	}
	if len(peaks) == 0 {
		return ""
	}

	highest := func(values []*int64) int64 {
		top := int64(-1)
		for _, value := range values {
			if value != nil {
				top = max(top, *value)
			}
		}
		return top
	}
	var line []rune
	scale := float64(max(highest(peaks), 1))
	bucketsPerCharacter := (len(peaks) + width - 1) / width
	for chunk := range slices.Chunk(peaks, bucketsPerCharacter) {
		value := highest(chunk)
		if value < 0 {
			line = append(line, '·')
			continue
		}
		level := math.Round(float64(value) / scale * float64(len(levels)-1))
		line = append(line, levels[int(level)])
	}
	return string(line)
}

// orZero returns p, or a pointer to a zero value if p is nil.
func orZero[T any](p *T) *T {
	if p == nil {
		return new(T)
	}
	return p
}

func unsigned(n *int64) *uint64 {
	if n == nil {
		return nil
	}
	return new(uint64(max(*n, 0)))
}
