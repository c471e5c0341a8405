package main

import (
	"fmt"
	"slices"
	"strings"
)

// A row is one quantity. cell returns "" for a case in which it was not measured.
type row struct {
	label string
	cell  func(idleCase) string
}

func (r results) costRow(label, format string, perSecond func(cost) float64) row {
	return row{label, func(c idleCase) string {
		i := slices.IndexFunc(r.costs, func(used cost) bool { return used.idleCase == c })
		if i < 0 {
			return ""
		}
		return fmt.Sprintf(format, perSecond(r.costs[i])/r.costs[i].period.Seconds())
	}}
}

func (r results) cpuRow() row {
	return r.costRow("idle CPU, of one core", "%.2f %%", func(c cost) float64 { return 100 * c.cpu.Seconds() })
}

func (r results) writesRow() row {
	return r.costRow("written to the disk in a day", "%.1f MiB", func(c cost) float64 { return 86400 * float64(c.written) / (1 << 20) })
}

func (r results) limitRow() row {
	return row{"smallest memory limit", func(c idleCase) string {
		i := slices.IndexFunc(r.limits, func(l limit) bool { return c == idleCase{pods: l.pods} })
		if i < 0 {
			return ""
		}
		return fmt.Sprintf("%d MiB", r.limits[i].mib)
	}}
}

// table returns all results.
func (r results) table() string {
	cases := []idleCase{{}, {pods: manyPods}}
	for _, c := range r.costs {
		if c.files > 0 {
			cases = append(cases, c.idleCase)
		}
	}
	return format(cases,
		r.limitRow(),
		r.cpuRow(),
		r.costRow("wake-ups a second", "%.0f", func(c cost) float64 { return float64(c.wakeups) }),
		r.writesRow(),
		r.costRow("flushes of the disk in an hour", "%.0f", func(c cost) float64 { return 3600 * float64(c.flushes) }),
	)
}

// headlines returns the README's table.
func (r results) headlines() string {
	return format([]idleCase{{}, {pods: manyPods}}, r.limitRow(), r.cpuRow(), r.writesRow())
}

func format(cases []idleCase, rows ...row) string {
	var b strings.Builder
	b.WriteString("| |")
	for _, c := range cases {
		fmt.Fprintf(&b, " %s |", c)
	}
	b.WriteString("\n|---|" + strings.Repeat("--:|", len(cases)) + "\n")
	for _, row := range rows {
		fmt.Fprintf(&b, "| %s |", row.label)
		for _, c := range cases {
			cell := row.cell(c)
			if cell == "" {
				cell = "–"
			}
			fmt.Fprintf(&b, " %s |", cell)
		}
		b.WriteString("\n")
	}
	return b.String()
}
