package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/bench/podlife"
)

// markdown formats the report as Markdown.
func (r *report) markdown() string {
	var b strings.Builder
	m := r.Machine
	fmt.Fprintf(&b, "Version %s. %s, %d cores, %.0f GiB; Linux %s, cgroup %s; load before the run %s.\nRepeat with `bench/run up`.\n\n",
		r.Version, m.CPU, m.Cores, float64(m.Memory)/(1<<30), m.Kernel, m.Cgroup, m.Load)

	fmt.Fprintf(&b, "| seconds after the start of the process (%d each, the last %d) | median | min | max |\n|---|---|---|---|\n", len(r.Warm.API), len(r.Burst))
	for _, row := range []struct {
		what string
		s    podlife.Series
	}{
		{"restart: API responds", r.Warm.API},
		{"restart: ready for pods", r.Warm.Ready},
		{"restart: its running pod is reported Ready", r.Warm.Pod},
		{"restart with 50 pods: API responds", r.WarmMany.API},
		{"restart with 50 pods: all reported Ready", r.WarmMany.Pod},
		{"50 manifests appear at once: all Ready, after the first write", r.Burst},
	} {
		fmt.Fprintf(&b, "| %s | %s | %s | %s |\n", row.what, seconds(row.s.Quantile(0.5)), seconds(row.s.Quantile(0)), seconds(row.s.Quantile(1)))
	}

	fmt.Fprintf(&b, "\n| pod through the API, seconds (%d pods, one at a time) | p50 | p90 | min | max |\n|---|---|---|---|---|\n", len(r.PodStart))
	for _, row := range []struct {
		what string
		s    podlife.Series
	}{
		{"create → Ready, image present", r.PodStart},
		{"delete → gone", r.PodDelete},
	} {
		fmt.Fprintf(&b, "| %s | %s | %s | %s | %s |\n", row.what,
			seconds(row.s.Quantile(0.5)), seconds(row.s.Quantile(0.9)), seconds(row.s.Quantile(0)), seconds(row.s.Quantile(1)))
	}

	fmt.Fprintf(&b, "\nThe binary has %s MiB.", mib(r.BinarySize))
	if r.Build != nil {
		fmt.Fprintf(&b, " A build takes %s s with an empty build cache, and %s s if it only relinks.",
			seconds(r.Build.Cold), seconds(r.Build.Warm))
	}
	b.WriteString("\n")
	return b.String()
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.2f", d.Seconds()) }

func mib(bytes int64) string { return fmt.Sprintf("%.0f", float64(bytes)/(1<<20)) }
