package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/bench/podlife"
)

const chartFile = "docs/images/memory.svg"

// writeDocs writes the tables and the chart, relative to the repository's root.
func (r *results) writeDocs() error {
	return errors.Join(
		page.Replace("README.md", "node", r.headlines()),
		page.Replace("docs/performance.md", "node", r.comparison()+"\n"+r.Contenders[0].breakdown(false)),
		page.Replace("bench/results.md", "node", r.processes()),
		os.WriteFile(chartFile, []byte(r.chart()), 0o644),
	)
}

// A row is one quantity, of which less is better.
type row struct {
	label, unit string
	value       func(*result) (value float64, measured bool)
}

func sampleRow(label, unit string, pods int, value func(sample) float64) row {
	return row{fmt.Sprintf("%s, %d pods", label, pods), unit, func(r *result) (float64, bool) {
		s, ok := r.at(pods)
		return value(s), ok
	}}
}

func memoryRow(pods int) row {
	return sampleRow("anonymous memory", "MiB", pods, func(s sample) float64 { return mib(s.total().Memory) })
}

// idleRow is a rate over a sample's idle period.
func idleRow(label, unit string, pods int, rate func(usage, time.Duration) float64) row {
	return row{fmt.Sprintf("idle %s, %d pods", label, pods), unit, func(r *result) (float64, bool) {
		s, _ := r.at(pods)
		return rate(s.total(), s.Idle), s.Idle > 0
	}}
}

func cpuRow(pods int) row { return idleRow("CPU", "%", pods, cpuPercent) }

func writesRow(pods int) row { return idleRow("disk writes", "KiB/min", pods, kibPerMinute) }

func growthRow(from, to int) row {
	return row{fmt.Sprintf("each further pod, %d → %d", from, to), "MiB", func(r *result) (float64, bool) {
		a, okFrom := r.at(from)
		b, okTo := r.at(to)
		return mib(b.total().Memory-a.total().Memory) / float64(to-from), okFrom && okTo
	}}
}

func startRow(label string, value func(coldStart) time.Duration) row {
	return row{"cold start → " + label, "s", func(r *result) (float64, bool) {
		var series podlife.Series
		for _, s := range r.Starts {
			series = append(series, value(s))
		}
		return series.Quantile(0.5).Seconds(), len(series) > 0
	}}
}

func responseRow() row {
	return startRow("a pod's first response", func(s coldStart) time.Duration { return s.Response })
}

// burstRow is a median over the full bursts that a node with default settings has capacity for.
func burstRow(label, unit string, per time.Duration, bursts func(*result) []burst, value func(burst) time.Duration) row {
	return row{label, unit, func(r *result) (float64, bool) {
		var series podlife.Series
		for _, b := range bursts(r) {
			if b.To-b.From == burstSize && b.To <= defaultMaxPods {
				series = append(series, value(b))
			}
		}
		return float64(series.Quantile(0.5)) / float64(per), len(series) > 0
	}}
}

func defaultBursts(r *result) []burst { return r.Bursts }

// crunBursts returns the bursts in which a contender used crun, as Podman always does.
func crunBursts(r *result) []burst {
	if r.Name == "podman" {
		return r.Bursts
	}
	return r.CrunBursts
}

func burstTimeRow() row {
	label := fmt.Sprintf("%d pods at once → all run", burstSize)
	return burstRow(label, "s", time.Second, defaultBursts, func(b burst) time.Duration { return b.Took })
}

func burstCPURow(label string, bursts func(*result) []burst) row {
	return burstRow(label, "ms", time.Millisecond, bursts, func(b burst) time.Duration { return b.HostCPU / burstSize })
}

func startCPURow() row { return burstCPURow("host CPU per pod started", defaultBursts) }

// rows returns everything that a method measures.
func (m method) rows() []row {
	idle := slices.DeleteFunc(slices.Clone(m.Sizes), func(pods int) bool { return !slices.Contains(m.IdleAt, pods) })
	each := func(counts sizes, newRow func(int) row) (rows []row) {
		for _, pods := range counts {
			rows = append(rows, newRow(pods))
		}
		return rows
	}
	// The first pods also start what all pods share, so growth is counted from the first size above 0.
	var growth []row
	if i := slices.IndexFunc(m.Sizes, func(pods int) bool { return pods > 0 }); i >= 0 {
		from := m.Sizes[i]
		for _, to := range m.Sizes[i+1:] {
			if to == defaultMaxPods || to == slices.Max(m.Sizes) {
				growth, from = append(growth, growthRow(from, to)), to
			}
		}
	}
	memory := slices.Concat(each(m.Sizes, memoryRow), growth, agedRows(m.Rollouts))
	return slices.Concat(memory, each(idle, cpuRow), each(idle, writesRow), crdRows(m.CRDs), []row{
		startRow("ready", func(s coldStart) time.Duration { return s.Ready }),
		responseRow(),
		burstTimeRow(),
		startCPURow(),
		burstCPURow("the same with crun", crunBursts),
	})
}

// comparison returns the main table, with the conditions of the run and its failures.
func (r *results) comparison() string {
	var b strings.Builder
	var versions []string
	for _, c := range r.Contenders {
		versions = append(versions, c.Version)
	}
	host, m := r.Machine, r.Method
	fmt.Fprintf(&b, "%s, %d cores, %.0f GiB; Linux %s, cgroup %s; load before the run %s. %s.\n",
		host.CPU, host.Cores, mib(host.Memory)/1024, host.Kernel, host.Cgroup, host.Load, strings.Join(versions, "; "))
	fmt.Fprintf(&b, "%.0f s of settling, idle periods of %.0f s, median of %d cold starts. Repeat with `bench/run node`.\n\n",
		m.Settle.Seconds(), m.Idle.Seconds(), m.Starts)
	b.WriteString(r.table(m.rows(), true))
	for _, c := range r.Contenders {
		for _, failure := range c.Failures {
			line, _, _ := strings.Cut(failure, "\n")
			fmt.Fprintf(&b, "\n%s failed: %s\n", titles[c.Name], line)
		}
	}
	return b.String()
}

// headlines returns the README's chart and table.
func (r *results) headlines() string {
	rows := []row{memoryRow(0), memoryRow(defaultMaxPods), cpuRow(50), responseRow(), burstTimeRow(), startCPURow()}
	return fmt.Sprintf("![Memory of the node by number of pods](%s)\n\n%s", chartFile, r.table(rows, false))
}

// table has a column for each contender. With ratios, a peer's cell also holds the first
// contender's value divided by the peer's.
func (r *results) table(rows []row, ratios bool) string {
	var b strings.Builder
	b.WriteString("| |")
	for i, c := range r.Contenders {
		fmt.Fprintf(&b, " %s", titles[c.Name])
		if ratios && i > 0 {
			fmt.Fprintf(&b, " (%s ÷ %s)", titles[r.Contenders[0].Name], titles[c.Name])
		}
		b.WriteString(" |")
	}
	b.WriteString("\n|---|" + strings.Repeat("--:|", len(r.Contenders)) + "\n")
	for _, row := range rows {
		fmt.Fprintf(&b, "| %s |", row.label)
		first, hasFirst := row.value(&r.Contenders[0])
		for i := range r.Contenders {
			switch value, ok := row.value(&r.Contenders[i]); {
			case !ok:
				b.WriteString(" – |")
			case ratios && i > 0 && hasFirst && number(value) != "0":
				fmt.Fprintf(&b, " %s %s (%s) |", number(value), row.unit, number(first/value))
			default:
				fmt.Fprintf(&b, " %s %s |", number(value), row.unit)
			}
		}
		b.WriteString("\n")
	}
	return b.String()
}

// processes returns the breakdowns of all contenders.
func (r *results) processes() string {
	var tables []string
	for _, c := range r.Contenders {
		tables = append(tables, c.breakdown(true))
	}
	return strings.Join(tables, "\n")
}

// breakdown returns a table of the memory of a contender's components, largest first, and
// optionally of their idle CPU.
func (r *result) breakdown(withCPU bool) string {
	peak := map[string]int64{}
	for _, s := range r.Samples {
		for name, u := range s.Components {
			if name != workload && u.Processes > 0 {
				peak[name] = max(peak[name], u.Memory)
			}
		}
	}
	names := slices.SortedFunc(maps.Keys(peak), func(a, b string) int { return cmp.Or(cmp.Compare(peak[b], peak[a]), cmp.Compare(a, b)) })

	var b strings.Builder
	fmt.Fprintf(&b, "| %s: anonymous memory in MiB", titles[r.Name])
	if withCPU {
		b.WriteString(" (idle CPU)")
	}
	b.WriteString(" |")
	for _, s := range r.Samples {
		fmt.Fprintf(&b, " %d pods |", s.Pods)
	}
	b.WriteString("\n|---|" + strings.Repeat("--:|", len(r.Samples)) + "\n")
	for _, name := range names {
		fmt.Fprintf(&b, "| %s |", name)
		for _, s := range r.Samples {
			u := s.Components[name]
			b.WriteString(" " + number(mib(u.Memory)))
			if withCPU && s.Idle > 0 {
				fmt.Fprintf(&b, " (%s %%)", number(cpuPercent(u, s.Idle)))
			}
			b.WriteString(" |")
		}
		b.WriteString("\n")
	}
	return b.String()
}

// number formats a value with at most two decimals, and fewer as it grows.
func number(v float64) string {
	switch size := max(v, -v); {
	case size < 0.005:
		return "0"
	case size < 0.995:
		return fmt.Sprintf("%.2f", v)
	case size < 9.95:
		return fmt.Sprintf("%.1f", v)
	default:
		return fmt.Sprintf("%.0f", v)
	}
}

func mib(bytes int64) float64 { return float64(bytes) / (1 << 20) }

func cpuPercent(u usage, over time.Duration) float64 { return 100 * u.CPU.Seconds() / over.Seconds() }

func kibPerMinute(u usage, over time.Duration) float64 {
	return float64(u.Written) / (1 << 10) / over.Minutes()
}
