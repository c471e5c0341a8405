// Package provisioner measures holdfast-provisioner and upstream's provisioner, with their default flags, against a
// real control plane, and the speed of Holdfast's wipes. "bench/run provisioner" and "bench/run wipe" run it.
package provisioner

import (
	"debug/buildinfo"
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/bench/podlife"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var (
	program  = flag.String("program", "", "the holdfast-provisioner to measure")
	upstream = flag.String("upstream", "", "upstream's local-volume-provisioner; default: it is not measured, and the baseline is its scan period")
	pageFile = flag.String("page", "", "the page to write the provisioner's table into; default: only print them")
	rowsFile = flag.String("rows", "", "the file in which to save the row for the table of the five systems")
	mounts   = flag.Int("mounts", 100, "how many new mounts are timed on each of Holdfast's nodes")
	claims   = flag.Int("claims", 10, "how many deleted claims are timed")
	releases = flag.Int("releases", 5, "how many releases of a disk are measured among the PVs of other nodes")
	foreign  = flag.Int("foreign", 10000, "how many PVs other nodes have")
	// Go collects garbage every two minutes, which costs as much as the rest of an idle minute. Upstream's minutes
	// also differ from each other by half, so a shorter period gives no reliable ratio.
	idle  = flag.Duration("idle", 6*time.Minute, "how long the CPU is measured while idle")
	churn = flag.Duration("churn", 2*time.Minute, "how long the CPU is measured among other mounts")
)

// These are the numbers of volumes on a node. Upstream runs with the middle one only, because it creates five PVs a second.
const small, medium, large = 10, 100, 1000

func TestMain(m *testing.M) {
	disktest.Isolate()
	m.Run()
}

func BenchmarkProvisioner(b *testing.B) {
	testenv.Need(b, "root", *program)
	if *claims < 1 || *releases < 1 || *claims+*releases > medium {
		b.Fatalf("-claims and -releases must be positive, and together at most %d", medium)
	}
	table, err := page.Begin(b.Context(), page.Config{
		File: *pageFile, Part: "provisioner", VersionCommand: []string{*program, "--version"},
		Method: fmt.Sprintf("One start, CPU over %.0f s while idle and %.0f s among mounts, %d claims, %d releases, and %d mounts at each size. %s",
			idle.Seconds(), churn.Seconds(), *claims, *releases, *mounts, describeUpstream(b)),
	})
	testkit.Must(b, err)
	c := newCluster(b)

	ours := c.startNode("medium", medium, false)
	ours.timeTurnarounds(*claims)
	var theirs *node
	if *upstream != "" {
		theirs = c.startNode("upstream", medium, true)
		theirs.timeTurnarounds(*claims)
		theirs.timeMounts()
	}
	c.Stop(controlplane.Scheduler, controlplane.ControllerManager) // they would go through every PV, on the same cores

	ours.timeMountsAndUnmounts(*mounts)
	smallest := c.startNode("small", small, false)
	smallest.timeMountsAndUnmounts(*mounts)
	largest := c.startNode("large", large, false)
	largest.timeMountsAndUnmounts(*mounts)
	nodes := []*node{smallest, ours, largest}
	if theirs != nil {
		nodes = append(nodes, theirs)
	}

	c.createForeignPVs(*foreign)
	late := c.startNode("late", small, false)
	idleCPU := cpuPerMinute(nodes, func() { time.Sleep(*idle) })
	for _, n := range nodes {
		n.idleCPU = idleCPU[n]
		n.resident = n.usage().RSS
	}
	for n, cpu := range cpuPerMinute(nodes, func() { c.churn(*churn) }) {
		n.churnCPU = cpu
	}
	c.measureReleases(ours, *releases, false)
	if theirs != nil {
		c.measureReleases(theirs, *releases, true)
	}

	testkit.Must(b, table.Finish(format(nodes, theirs, late)))
	testkit.Must(b, table.SaveRows(*rowsFile, systemRow(ours, theirs)))
}

// describeUpstream returns the caption's sentence about upstream's program, which cannot print its own version.
func describeUpstream(b *testing.B) string {
	if *upstream == "" {
		return "Upstream was not measured."
	}
	info, err := buildinfo.ReadFile(*upstream)
	testkit.Must(b, err)
	for _, module := range info.Deps {
		if module.Path != "k8s.io/client-go" {
			continue
		}
		if module.Replace != nil {
			module = module.Replace
		}
		return fmt.Sprintf("Upstream was built with client-go %s.", module.Version)
	}
	b.Fatalf("%s is not a provisioner: it does not link client-go", *upstream)
	return ""
}

// cpuPerMinute returns the CPU time that each node's provisioner uses while wait runs.
func cpuPerMinute(nodes []*node, wait func()) map[*node]time.Duration {
	cpu := map[*node]time.Duration{}
	for _, n := range nodes {
		cpu[n] = n.usage().CPU
	}
	start := time.Now()
	wait()
	minutes := time.Since(start).Minutes()
	for _, n := range nodes {
		cpu[n] = time.Duration(float64(n.usage().CPU-cpu[n]) / minutes)
	}
	return cpu
}

// format returns the table, with a column for each node. One of them may be upstream's.
func format(nodes []*node, theirs, late *node) string {
	row := func(label string, cell func(*node) string) string {
		cells := []string{label}
		for _, n := range nodes {
			cells = append(cells, cell(n))
		}
		return "| " + strings.Join(cells, " | ") + " |\n"
	}
	seconds := func(d time.Duration) string { return fmt.Sprintf("%.2f s", d.Seconds()) }
	cpu := func(d time.Duration) string { return fmt.Sprintf("%.0f ms", milliseconds(d)) }
	among := fmt.Sprintf(", %d foreign PVs", *foreign)

	return strings.Join([]string{
		row("", func(n *node) string {
			if n == theirs {
				return fmt.Sprintf("upstream, %d volumes", n.volumes)
			}
			return fmt.Sprint(n.volumes, " volumes")
		}),
		"|---|" + strings.Repeat("--:|", len(nodes)) + "\n",
		row("start → all PVs", func(n *node) string { return seconds(n.startup) }),
		row("start → all PVs"+among, func(n *node) string {
			if n.volumes != late.volumes {
				return notMeasured
			}
			return seconds(late.startup)
		}),
		row("mount → PV visible, p50 / p99", func(n *node) string { return spread(n.offers, 0.99) }),
		row("unmount → PV withdrawn, p50 / p99", func(n *node) string { return spread(n.withdrawals, 0.99) }),
		row("claim deleted → PV available, p50 / max", func(n *node) string { return spread(n.turnarounds, 1) }),
		row("PV released → new PV"+among+", p50 / max", func(n *node) string { return spread(n.release.took, 1) }),
		row("for that, bytes from the API server / its CPU", func(n *node) string {
			if len(n.release.took) == 0 {
				return notMeasured
			}
			return fmt.Sprintf("%.0f kB / %s", float64(n.release.bytes)/1000, cpu(n.release.apiServerCPU))
		}),
		row("CPU per idle minute"+among, func(n *node) string { return cpu(n.idleCPU) }),
		row("the same, while unrelated mounts come and go", func(n *node) string { return cpu(n.churnCPU) }),
		row("resident memory"+among, func(n *node) string { return fmt.Sprintf("%.0f MB", float64(n.resident)/1e6) }),
	}, "")
}

const notMeasured = "–"

// spread formats the median and the quantile q.
func spread(samples podlife.Series, q float64) string {
	if len(samples) == 0 {
		return notMeasured
	}
	return fmt.Sprintf("%.0f / %.0f ms", milliseconds(samples.Quantile(0.5)), milliseconds(samples.Quantile(q)))
}

func milliseconds(d time.Duration) float64 { return 1000 * d.Seconds() }

// systemRow returns the row for the table of the five systems. If upstream was not measured, theirs is nil.
func systemRow(ours, theirs *node) page.Row {
	value := func(holdfast, reference time.Duration) page.Value {
		return page.Value{Unit: "ms", Holdfast: milliseconds(holdfast), Reference: milliseconds(reference)}
	}
	row := page.Row{System: page.Provisioner, Measure: "mount → its PersistentVolume, p50", Setting: fmt.Sprint(ours.volumes, " volumes")}
	if theirs == nil {
		row.Reference = "upstream's scan period"
		row.Values = []page.Value{value(ours.offers.Quantile(0.5), scanPeriod)}
		return row
	}
	row.Measure += " / CPU per idle minute"
	row.Values = []page.Value{value(ours.offers.Quantile(0.5), theirs.offers.Quantile(0.5)), value(ours.idleCPU, theirs.idleCPU)}
	return row
}
