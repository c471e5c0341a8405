package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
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
		page.Replace("docs/performance.md", "node", r.comparison()),
		os.WriteFile(chartFile, []byte(r.chart()), 0o644),
	)
}

// A row is one quantity, of which less is better.
type row struct {
	label, unit string
	value       func(*result) (value float64, measured bool)
}

func memoryRow(pods int) row {
	return row{fmt.Sprintf("anonymous memory, %d pods", pods), "MiB", func(r *result) (float64, bool) {
		s, ok := r.at(pods)
		return mib(s.total().Memory), ok
	}}
}

func cpuRow(pods int) row {
	return row{fmt.Sprintf("idle CPU, %d pods", pods), "%", func(r *result) (float64, bool) {
		s, _ := r.at(pods)
		return cpuPercent(s.total(), s.Idle), s.Idle > 0
	}}
}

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
	label := fmt.Sprintf("%d pods together → all run", burstSize)
	return burstRow(label, "s", time.Second, defaultBursts, func(b burst) time.Duration { return b.Took })
}

func burstCPURow(label string, bursts func(*result) []burst) row {
	return burstRow(label, "ms", time.Millisecond, bursts, func(b burst) time.Duration { return b.HostCPU / burstSize })
}

func startCPURow() row { return burstCPURow("host CPU per pod started", defaultBursts) }

// sampleRows returns the rows of the memory and of the idle CPU at each size.
func (m method) sampleRows() (memory, cpu []row) {
	for _, pods := range m.Sizes {
		memory = append(memory, memoryRow(pods))
		if slices.Contains(m.IdleAt, pods) {
			cpu = append(cpu, cpuRow(pods))
		}
	}
	return memory, cpu
}

// rows returns everything that a method measures.
func (m method) rows() []row {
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
	memory, cpu := m.sampleRows()
	return slices.Concat(memory, growth, agedRows(m.Rollouts), cpu, crdRows(m.CRDs), []row{
		startRow("ready", func(s coldStart) time.Duration { return s.Ready }),
		responseRow(),
		burstTimeRow(),
		startCPURow(),
	})
}

// comparison returns the main table, with the conditions of the run and its failures.
func (r *results) comparison() string {
	var b strings.Builder
	var versions []string
	for _, c := range r.Contenders {
		versions = append(versions, c.Version)
	}
	m := r.Method
	b.WriteString(page.Caption("node", strings.Join(slices.Compact(versions), "; "), r.Machine,
		fmt.Sprintf("%.0f s of settling, idle periods of %.0f s, median of %d cold starts.", m.Settle.Seconds(), m.Idle.Seconds(), m.Starts)))
	b.WriteString("In parentheses is Holdfast's value divided by the peer's.\n\n")
	rows := m.rows()
	if slices.ContainsFunc(r.Contenders, func(c result) bool { return len(c.CrunBursts) > 0 }) {
		rows = append(rows, burstCPURow("the same with crun", crunBursts))
	}
	hasExits := slices.ContainsFunc(r.Contenders, func(c result) bool { return len(c.Exits) > 0 })
	if hasExits {
		rows = append(rows, exitRows()...)
	}
	b.WriteString(r.table(rows, true))
	if hasExits {
		b.WriteString("\nFor the exits, upstream's kubelet has the feature gate `EventedPLEG`.\n")
	}
	pods := slices.Max(m.Sizes)
	if share, ok := r.shareOfShims(pods); ok {
		fmt.Fprintf(&b, "\nWith %d pods, the shims account for %.0f %% of the memory that Holdfast saves over upstream.\n", pods, 100*share)
	}
	for _, c := range r.Contenders {
		for _, failure := range c.Failures {
			line, _, _ := strings.Cut(failure, "\n")
			fmt.Fprintf(&b, "\n%s failed: %s\n", titles[c.Name], line)
		}
	}
	return b.String()
}

// shareOfShims returns the fraction of the difference in memory between upstream and Holdfast that is in their shims.
// It returns false unless both were measured with that many pods, and Holdfast needs less.
func (r *results) shareOfShims(pods int) (float64, bool) {
	holdfast, upstream := r.contender("holdfast"), r.contender("upstream")
	if holdfast == nil || upstream == nil {
		return 0, false
	}

	own, hasOwn := holdfast.at(pods)
	peer, hasPeer := upstream.at(pods)
	saved := peer.total().Memory - own.total().Memory
	if !hasOwn || !hasPeer || saved <= 0 {
		return 0, false
	}
	return float64(peer.Components[shims].Memory-own.Components[shims].Memory) / float64(saved), true
}

// headlines returns the README's sentence, chart and table.
func (r *results) headlines() string {
	memory, cpu := r.Method.sampleRows()
	var b strings.Builder
	memoryShare, hasMemory := r.shareOfUpstream(memory)
	cpuShare, hasCPU := r.shareOfUpstream(cpu)
	if hasMemory && hasCPU {
		fmt.Fprintf(&b, "For the same pods, Holdfast needs **%s of the memory** of upstream's components, and **%s of their idle CPU**.\n\n", memoryShare, cpuShare)
	}
	fmt.Fprintf(&b, "![Memory of the node by number of pods](%s)\n\n", chartFile)
	b.WriteString(r.table(slices.Concat(largest(memory), largest(cpu), []row{responseRow()}), false))
	fmt.Fprintf(&b, "\nMeasured with %s on %d cores, under cgroup %s.\n", r.Contenders[0].Version, r.Machine.Cores, r.Machine.Cgroup)
	return b.String()
}

// largest returns only the last of rows, which is that of the most pods.
func largest(rows []row) []row { return rows[max(0, len(rows)-1):] }

// shareOfUpstream returns the range of Holdfast's values in percent of upstream's, such as "20 to 27 %".
// In each row, upstream counts with the better of its two configurations. It returns false unless all three
// contenders have a value in every row.
func (r *results) shareOfUpstream(rows []row) (string, bool) {
	holdfast, upstream, tuned := r.contender("holdfast"), r.contender("upstream"), r.contender(noCollector)
	if holdfast == nil || upstream == nil || tuned == nil || len(rows) == 0 {
		return "", false
	}
	var percents []float64
	for _, row := range rows {
		own, hasOwn := row.value(holdfast)
		withCollector, hasWith := row.value(upstream)
		without, hasWithout := row.value(tuned)
		if !hasOwn || !hasWith || !hasWithout {
			return "", false
		}
		percents = append(percents, math.Round(100*own/min(withCollector, without)))
	}
	low, high := slices.Min(percents), slices.Max(percents)
	if low == high {
		return fmt.Sprintf("%.0f %%", low), true
	}
	return fmt.Sprintf("%.0f to %.0f %%", low, high), true
}

// table has a column for each contender. With ratios, a peer's cell also holds the first
// contender's value divided by the peer's.
func (r *results) table(rows []row, ratios bool) string {
	var b strings.Builder
	b.WriteString("| |")
	for _, c := range r.Contenders {
		fmt.Fprintf(&b, " %s |", titles[c.Name])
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
		tables = append(tables, c.breakdown())
	}
	return strings.Join(tables, "\n")
}

// breakdown returns a table of the memory of a contender's components, largest first, and
// of their idle CPU.
func (r *result) breakdown() string {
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
	fmt.Fprintf(&b, "| %s: anonymous memory in MiB (idle CPU) |", titles[r.Name])
	for _, s := range r.Samples {
		fmt.Fprintf(&b, " %d pods |", s.Pods)
	}
	b.WriteString("\n|---|" + strings.Repeat("--:|", len(r.Samples)) + "\n")
	for _, name := range names {
		fmt.Fprintf(&b, "| %s |", name)
		for _, s := range r.Samples {
			u := s.Components[name]
			b.WriteString(" " + number(mib(u.Memory)))
			if s.Idle > 0 {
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
