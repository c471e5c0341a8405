package main

import (
	"fmt"
	"io"
	"strings"
	"time"
)

const (
	containersPerNode = podsPerNode * containersPerPod
	extrapolatedNodes = 15_000
)

// A figure is one row of the overview.
type figure struct {
	name   string
	of     func(r *result, nodes int) float64
	format func(float64) string
}

var (
	cpuPerRound  = figure{"CPU per round", func(r *result, nodes int) float64 { return float64(r.cpuPerScrape) * float64(nodes) }, duration[float64]}
	steadyMemory = figure{"steady memory", func(r *result, _ int) float64 { return float64(r.steady) }, size[float64]}
	cpuPerList   = figure{"CPU per list of all pods", func(r *result, _ int) float64 { return float64(r.loads[0].cpu) }, duration[float64]}
	overview     = []figure{
		cpuPerRound,
		{"CPU per container", func(r *result, _ int) float64 { return float64(r.cpuPerScrape) / containersPerNode }, duration[float64]},
		{"time to ready", func(r *result, _ int) float64 { return float64(r.ready) }, duration[float64]},
		steadyMemory,
		{"peak memory", func(r *result, _ int) float64 { return float64(r.peak) }, size[float64]},
		cpuPerList,
		{"containers served correctly", func(r *result, _ int) float64 { return float64(r.correct) }, func(n float64) string { return fmt.Sprintf("%.0f", n) }},
	}
)

func tables(all []comparison) string {
	var b strings.Builder
	b.WriteString("| nodes | measured | Holdfast | upstream | upstream ÷ Holdfast |\n|--:|---|--:|--:|--:|\n")
	for _, c := range all {
		for _, f := range overview {
			ours, theirs := f.of(c.ours, c.nodes), f.of(c.upstream, c.nodes)
			fmt.Fprintf(&b, "| %d | %s | %s | %s | %.1f |\n", c.nodes, f.name, f.format(ours), f.format(theirs), theirs/ours)
		}
	}
	for _, c := range all {
		if c.volumes != nil {
			fmt.Fprintf(&b, "\nVolumes and ephemeral storage, which upstream lacks, are off above. At %d nodes they add %s of CPU per node each time\nthey are collected (by default once a minute), and steady memory is %s.\n",
				c.nodes, duration(c.volumes.cpuPerScrape-c.ours.cpuPerScrape), size(c.volumes.steady))
		}
	}
	if n := len(all); n > 1 {
		extrapolate(&b, all[n-2], all[n-1])
	}
	for _, c := range all {
		requests(&b, c)
	}
	return b.String()
}

func extrapolate(w io.Writer, small, large comparison) {
	fmt.Fprintf(w, "\n**Not measured:** %d nodes, on the line through %d and %d.\n\n| extrapolated | Holdfast | upstream |\n|---|--:|--:|\n", extrapolatedNodes, small.nodes, large.nodes)
	for _, f := range []figure{cpuPerRound, steadyMemory, cpuPerList} {
		line := func(a, b *result) string {
			from, to := f.of(a, small.nodes), f.of(b, large.nodes)
			return f.format(from + (to-from)*float64(extrapolatedNodes-small.nodes)/float64(large.nodes-small.nodes))
		}
		fmt.Fprintf(w, "| %s | %s | %s |\n", f.name, line(small.ours, large.ours), line(small.upstream, large.upstream))
	}
}

func requests(w io.Writer, c comparison) {
	fmt.Fprintf(w, "\nRequests at %d nodes, Holdfast / upstream:\n\n| request | clients | p50 | p99 | CPU | size | requests |\n|---|--:|--:|--:|--:|--:|--:|\n", c.nodes)
	for i, a := range c.ours.loads {
		b := c.upstream.loads[i]
		fmt.Fprintf(w, "| %s | %d | %s / %s | %s / %s | %s / %s | %s / %s | %s / %s |\n", a.name, a.clients,
			duration(a.p50), duration(b.p50), duration(a.p99), duration(b.p99), duration(a.cpu), duration(b.cpu), size(a.bytes), size(b.bytes), a.count(), b.count())
	}
}

func (l load) count() string {
	if l.failed > 0 {
		return fmt.Sprintf("%d (%d failed)", l.requests, l.failed)
	}
	return fmt.Sprint(l.requests)
}

func duration[T float64 | time.Duration](nanoseconds T) string {
	if nanoseconds <= 0 {
		return "–" // a difference that is lost in the noise
	}
	return scaled(float64(nanoseconds), "ns", "µs", "ms", "s")
}

func size[T float64 | int64](bytes T) string { return scaled(float64(bytes), "B", "kB", "MB", "GB") }

// scaled gives three digits, in the unit that fits.
func scaled(n float64, units ...string) string {
	for n >= 999.5 && len(units) > 1 {
		n, units = n/1000, units[1:]
	}
	return fmt.Sprintf("%.3g %s", n, units[0])
}
