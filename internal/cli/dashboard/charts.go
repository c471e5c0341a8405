package dashboard

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/cli/dashboard/chart"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// A unit describes the values of a chart.
type unit struct {
	format      func(int64) string
	base, floor int64 // see chart.NewScale
}

func cpuUnit() unit  { return unit{formatCPU, 1000, 10e6} }
func byteUnit() unit { return unit{formatBytes, 1024, 1 << 20} }

func byteRateUnit() unit {
	return unit{func(n int64) string { return formatBytes(n) + "/s" }, 1024, 16 << 10}
}

// basisPointUnit is for values in hundredths of a percent.
func basisPointUnit() unit {
	return unit{func(n int64) string { return fmt.Sprintf("%.0f%%", float64(n)/100) }, 1000, 100_00}
}

// A rule is a horizontal line, such as a limit.
type rule struct {
	Class, Label string
	Y            float64
	value        int64
}

// A marker is a labelled place on the time axis: a vertical line or, with a Width, a column.
type marker struct {
	X, Width float64
	Label    string
}

// A graph is the history of one quantity. Templates draw it as a chart or as a sparkline.
type graph struct {
	Title, Current, Mean, Peak string
	// Of follows Current in the caption, such as "40% of 2 GiB".
	Of string
	// Top is the value at the upper edge.
	Top               string
	Line, Area, Peaks string // SVG paths
	Rules             []rule
	// Buckets are the columns whose tooltips show the values. Marks are the shortages, newest first.
	Buckets, Marks []marker
	Window         window
	// Absent explains why there is no history to draw.
	Absent string
}

// A plot is the input of a graph.
type plot struct {
	title   string
	unit    unit
	current *int64
	start   time.Time
	step    time.Duration
	series  *v1alpha1.Series
	// absent has the reasons why values are missing.
	absent v1alpha1.Absent
	// rules are drawn unless their value is zero.
	rules []rule
	// capacity, if not zero, is the value at the upper edge.
	capacity int64
}

// setHistory selects one quantity of a history, which may be nil.
func (p *plot) setHistory(h *v1alpha1.History, quantity func(*v1alpha1.History) *v1alpha1.Series) {
	if h != nil {
		p.start = h.Start.Time
		p.step = cmp.Or(h.Step.Duration, v1alpha1.Step)
		p.series = quantity(h)
	}
}

// sparkline returns the small graph for a table cell, and its scale. [plot.chart] adds the details.
func (p plot) sparkline() (graph, chart.Scale) {
	g := graph{Title: p.title, Rules: slices.DeleteFunc(p.rules, func(r rule) bool { return r.value <= 0 })}
	if p.current != nil {
		g.Current = p.unit.format(*p.current)
	}
	var levels []int64
	for i, r := range g.Rules {
		levels = append(levels, r.value)
		g.Rules[i].Label += " " + p.unit.format(r.value)
	}

	if p.series == nil || len(p.series.Means) == 0 {
		g.Absent = cmp.Or(p.absent["history"], p.absent["usage"], "not measured yet")
		return g, chart.Scale{}
	}
	scale := chart.NewScale(p.series.Peaks, p.unit.base, p.unit.floor, levels...)
	scale.Buckets = len(p.series.Means)
	scale.Max = cmp.Or(p.capacity, scale.Max)
	for i, r := range g.Rules {
		g.Rules[i].Y = scale.Y(r.value)
	}

	g.Line, g.Area = scale.Paths(p.series.Means)
	g.Mean = p.unit.format(p.series.Mean)
	g.Peak = p.unit.format(p.series.Peak)
	g.Top = p.unit.format(scale.Max)
	return g, scale
}

// chart returns the whole graph, with a mark at each of the given moments that it covers.
func (p plot) chart(w window, marks []moment) graph {
	g, scale := p.sparkline()
	g.Window = w
	if p.current != nil && p.capacity > 0 {
		g.Of = fmt.Sprintf("%d%% of %s", newBar(*p.current, p.capacity).Percent, p.unit.format(p.capacity))
	}
	// A container that is killed at its start has no history, but its marks are drawn.
	start, span := time.Now().Add(-w.length), w.length
	if g.Absent == "" {
		start, span = p.start, time.Duration(scale.Buckets)*p.step
	}
	for _, m := range marks {
		if share := float64(m.Time.Sub(start)) / float64(span); share >= 0 {
			g.Marks = append(g.Marks, marker{X: math.Round(min(share, 1) * chart.Width), Label: formatClock(m.Time) + ": " + m.State.Text})
		}
	}
	if g.Absent != "" {
		return g
	}

	g.Peaks, _ = scale.Paths(p.series.Peaks)
	for i, mean := range p.series.Means {
		hasPeak := i < len(p.series.Peaks) && p.series.Peaks[i] != nil
		if mean != nil && hasPeak {
			when := p.start.Add(time.Duration(i) * p.step)
			label := fmt.Sprintf("%s: mean %s, peak %s", formatClock(when), p.unit.format(*mean), p.unit.format(*p.series.Peaks[i]))
			g.Buckets = append(g.Buckets, marker{X: scale.X(float64(i)), Width: scale.X(1), Label: label})
		}
	}
	return g
}

// usagePlots returns the plots of CPU and memory, without rules.
func usagePlots(usage *v1alpha1.Usage, history *v1alpha1.History, absent v1alpha1.Absent) (cpu, memory plot) {
	cpu = plot{title: "CPU", unit: cpuUnit(), absent: absent}
	memory = plot{title: "Memory", unit: byteUnit(), absent: absent}
	if usage != nil {
		cpu.current = &usage.CPU
		memory.current = &usage.Memory
	}
	cpu.setHistory(history, func(h *v1alpha1.History) *v1alpha1.Series { return h.CPU })
	memory.setHistory(history, func(h *v1alpha1.History) *v1alpha1.Series { return h.Memory })
	return cpu, memory
}

// activityCharts returns the charts of disk I/O and CPU throttling that have any value.
func activityCharts(a v1alpha1.Activity, history *v1alpha1.History, w window, marks []moment) []graph {
	read := plot{title: "Disk reads", unit: byteRateUnit(), current: a.DiskRead}
	read.setHistory(history, func(h *v1alpha1.History) *v1alpha1.Series { return h.DiskRead })
	written := plot{title: "Disk writes", unit: byteRateUnit(), current: a.DiskWritten}
	written.setHistory(history, func(h *v1alpha1.History) *v1alpha1.Series { return h.DiskWritten })
	throttled := plot{title: "CPU throttling", unit: basisPointUnit(), current: a.Throttled}
	throttled.setHistory(history, func(h *v1alpha1.History) *v1alpha1.Series { return h.Throttled })

	var charts []graph
	for _, p := range []plot{read, written} {
		if !p.hasValues() {
			continue
		}
		g := p.chart(w, marks)
		if p.series != nil {
			g.Of = formatBytes(p.series.Total()) + " in total"
		}
		charts = append(charts, g)
	}

	if throttled.hasValues() {
		g := throttled.chart(w, marks)
		g.Of = "of periods"
		charts = append(charts, g)
	}
	return charts
}

func (p plot) hasValues() bool { return p.current != nil || p.series != nil }

// podPlots returns a pod's CPU and memory against its requests and limits. s may be nil.
func podPlots(s *v1alpha1.PodStats) (cpu, memory plot) {
	if s == nil {
		return usagePlots(nil, nil, nil)
	}
	cpu, memory = usagePlots(s.Usage, s.History, s.Absent)
	cpu.rules, memory.rules = resourceRules(s.Requests, s.Limits)
	return cpu, memory
}

func resourceRules(requests, limits v1alpha1.Resources) (cpu, memory []rule) {
	pair := func(request, limit int64) []rule {
		return []rule{{Class: "request", Label: "request", value: request}, {Class: "limit", Label: "limit", value: limit}}
	}
	return pair(requests.CPU, limits.CPU), pair(requests.Memory, limits.Memory)
}
