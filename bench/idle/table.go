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

// cost returns the cost of a case, with hourly work counted once an hour.
func (r results) cost(c idleCase) (cost, bool) {
	i := slices.IndexFunc(r.costs, func(used cost) bool { return used.idleCase == c })
	if i < 0 {
		return cost{}, false
	}
	if !c.hourly {
		return r.costs[i], true
	}
	c.hourly = false
	without, ok := r.cost(c)
	return r.costs[i].fillHour(without), ok
}

func (r results) costRow(label, format string, value func(cost) float64) row {
	return row{label, func(c idleCase) string {
		used, ok := r.cost(c)
		if !ok {
			return ""
		}
		return fmt.Sprintf(format, value(used))
	}}
}

// These factors convert from a quantity's unit per second.
const (
	percent   = 100
	perHour   = 3600
	mibPerDay = 86400.0 / (1 << 20)
)

func (r results) rateRow(label, format string, q quantity, factor float64) row {
	return r.costRow(label, format, func(c cost) float64 { return factor * c.perSecond(q) })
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

// withPodsOnly omits the empty node from a row, because bench/node measures that value beside its peers.
func withPodsOnly(r row) row {
	return row{r.label, func(c idleCase) string {
		if c.pods == 0 {
			return ""
		}
		return r.cell(c)
	}}
}

// table returns all results.
func (r results) table() string {
	cases := []idleCase{{}, {pods: manyPods}}
	for _, c := range r.costs {
		// The node in use without hourly work only completes the hour of the other.
		auxiliary := c.inUse && !c.hourly
		if !auxiliary && !slices.Contains(cases, c.idleCase) {
			cases = append(cases, c.idleCase)
		}
	}
	return format(cases,
		r.limitRow(),
		withPodsOnly(r.costRow("anonymous memory", "%.0f MiB", func(c cost) float64 { return c.memory / (1 << 20) })),
		withPodsOnly(r.rateRow("CPU, of one core", "%.2f %%", cpuSeconds, percent)),
		r.rateRow("wake-ups a second", "%.0f", wakeupCount, 1),
		r.rateRow("the node's writes in a day", "%.1f MiB", writtenBytes, mibPerDay),
		r.rateRow("the node's flushes in an hour", "%.0f", flushCount, perHour),
		r.rateRow("pod logs: writes in a day", "%.1f MiB", logWrittenBytes, mibPerDay),
		r.rateRow("pod logs: flushes in an hour", "%.0f", logFlushCount, perHour),
	)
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
