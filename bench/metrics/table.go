package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// runs are the results of one server at one size.
type runs []*result

func (rs runs) median(of func(*result) float64) float64 {
	var values []float64
	for _, r := range rs {
		values = append(values, of(r))
	}
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

// A quantity is one row of the overview.
type quantity struct {
	name   string
	of     func(*result) float64
	format func(float64) string
}

var overview = []quantity{
	{"time to ready", func(r *result) float64 { return float64(r.ready) }, duration},
	{"nodes served when ready", func(r *result) float64 { return float64(r.readyNodes) }, count},
	{"peak resident memory", func(r *result) float64 { return float64(r.peak) }, size},
	{"CPU per list of all pods", func(r *result) float64 { return float64(r.loads[0].cpu) }, duration},
	{"rise of resident memory during those lists", func(r *result) float64 { return float64(r.listMemory) }, size},
	{"scrapes a period, under requests", func(r *result) float64 { return r.busyScrapes }, count},
	{"containers served correctly", func(r *result) float64 { return float64(r.correct) }, count},
}

func tables(all []comparison) string {
	var b strings.Builder
	b.WriteString("| nodes | measured | Holdfast | upstream | upstream ÷ Holdfast | in each run |\n|--:|---|--:|--:|--:|--:|\n")
	for _, c := range all {
		for _, f := range overview {
			var each []string
			for i := range c.ours {
				each = append(each, ratio(f.of(c.upstream[i]), f.of(c.ours[i])))
			}
			ours, theirs := c.ours.median(f.of), c.upstream.median(f.of)
			fmt.Fprintf(&b, "| %d | %s | %s | %s | %s | %s |\n", c.nodes, f.name, f.format(ours), f.format(theirs), ratio(theirs, ours), strings.Join(each, ", "))
		}
	}
	for _, c := range all {
		requests(&b, c)
	}
	return b.String()
}

func requests(w io.Writer, c comparison) {
	fmt.Fprintf(w, "\nRequests at %d nodes, Holdfast / upstream:\n\n| request | clients | p50 | p99 | CPU | size | requests |\n|---|--:|--:|--:|--:|--:|--:|\n", c.nodes)
	for i, l := range c.ours[0].loads {
		fmt.Fprintf(w, "| %s | %d |", l.name, l.clients)
		for _, f := range []quantity{
			{of: func(r *result) float64 { return float64(r.loads[i].p50) }, format: duration},
			{of: func(r *result) float64 { return float64(r.loads[i].p99) }, format: duration},
			{of: func(r *result) float64 { return float64(r.loads[i].cpu) }, format: duration},
			{of: func(r *result) float64 { return float64(r.loads[i].bytes) }, format: size},
		} {
			fmt.Fprintf(w, " %s / %s |", f.format(c.ours.median(f.of)), f.format(c.upstream.median(f.of)))
		}
		fmt.Fprintf(w, " %s / %s |\n", c.ours.requests(i), c.upstream.requests(i))
	}
}

// requests counts those of one query in all runs.
func (rs runs) requests(query int) string {
	var made, failed int
	for _, r := range rs {
		made, failed = made+r.loads[query].requests, failed+r.loads[query].failed
	}
	if failed > 0 {
		return fmt.Sprintf("%d (%d failed)", made, failed)
	}
	return fmt.Sprint(made)
}

// lost represents a difference that is within the noise.
const lost = "–"

func ratio(a, b float64) string {
	if a <= 0 || b <= 0 {
		return lost
	}
	return fmt.Sprintf("%.1f", a/b)
}

func count(n float64) string { return fmt.Sprintf("%.0f", n) }

func duration(nanoseconds float64) string { return scaled(nanoseconds, "ns", "µs", "ms", "s") }

func size(bytes float64) string { return scaled(bytes, "B", "kB", "MB", "GB") }

// scaled formats a value with three digits in a suitable unit.
func scaled(n float64, units ...string) string {
	if n <= 0 {
		return lost
	}
	for n >= 999.5 && len(units) > 1 {
		n, units = n/1000, units[1:]
	}
	return fmt.Sprintf("%.3g %s", n, units[0])
}
