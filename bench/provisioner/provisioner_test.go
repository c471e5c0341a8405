// Package provisioner measures holdfast-provisioner, with its default flags, against a real control
// plane, and the speed of its wipes. "bench/run provisioner" and "bench/run wipe" run it.
package provisioner

import (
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
	pageFile = flag.String("page", "", "the page to write the provisioner's table into; default: only print them")
	rowsDir  = flag.String("rows", "", "the directory in which to save the row for the table of the five systems")
	mounts   = flag.Int("mounts", 100, "how many new mounts are timed on each node")
	claims   = flag.Int("claims", 10, "how many deleted claims are timed")
	foreign  = flag.Int("foreign", 10000, "how many PVs other nodes have")
	idle     = flag.Duration("idle", time.Minute, "how long the idle provisioners are watched")
)

// sizes are the numbers of volumes on a node.
var sizes = []int{10, 100, 1000}

func TestMain(m *testing.M) {
	disktest.Isolate()
	m.Run()
}

func BenchmarkProvisioner(b *testing.B) {
	testenv.Need(b, "root", *program)
	table, err := page.Begin(b.Context(), page.Config{
		File: *pageFile, Part: "provisioner", VersionCommand: []string{*program, "--version"},
		Method: fmt.Sprintf("One start, %.0f s idle, %d claims, and %d mounts at each size.", idle.Seconds(), *claims, *mounts),
	})
	testkit.Must(b, err)
	c := controlplane.Start(b, controlplane.Config{})

	var nodes []*node
	var starts, offers, withdrawals []string
	var turnarounds []time.Duration
	var medians []float64 // of the offers, in milliseconds
	for i, size := range sizes {
		n := newNode(b, c, fmt.Sprint("node-", size), size)
		starts = append(starts, fmt.Sprintf("%.2f s", n.start().Seconds()))
		if i == 0 {
			turnarounds = sample(*claims, n.turnaround)
			c.Stop(controlplane.Scheduler, controlplane.ControllerManager) // they would go through every PV, on the same cores
		}
		var withdrawn []time.Duration
		offered := sample(*mounts, func() time.Duration {
			offer, withdrawal := n.mountAndUnmount()
			withdrawn = append(withdrawn, withdrawal)
			return offer
		})
		offers, withdrawals = append(offers, spread(offered, 0.99)), append(withdrawals, spread(withdrawn, 0.99))
		medians = append(medians, 1000*podlife.Series(offered).Quantile(0.5).Seconds())
		nodes = append(nodes, n)
	}

	createForeignPVs(b, c, *foreign)
	lateStart := newNode(b, c, "node-late", sizes[0]).start()

	var before []time.Duration
	for _, n := range nodes {
		before = append(before, n.usage().CPU)
	}
	time.Sleep(*idle)
	var columns, cpu, memory []string
	for i, n := range nodes {
		now := n.usage()
		columns = append(columns, fmt.Sprint(n.volumes, " volumes"))
		cpu = append(cpu, fmt.Sprintf("%.0f ms", float64((now.CPU-before[i]).Milliseconds())/idle.Minutes()))
		memory = append(memory, fmt.Sprintf("%.0f MB", float64(now.RSS)/1e6))
	}

	among := fmt.Sprintf(", %d foreign PVs", *foreign)
	text := row("", columns...) + "|---|" + strings.Repeat("--:|", len(sizes)) + "\n" +
		row("start → all PVs", starts...) +
		row("start → all PVs"+among, fmt.Sprintf("%.2f s", lateStart.Seconds())) +
		row("mount → PV visible, p50 / p99", offers...) +
		row("unmount → PV withdrawn, p50 / p99", withdrawals...) +
		row("claim deleted → PV available, p50 / max", spread(turnarounds, 1)) +
		row("CPU per idle minute"+among, cpu...) +
		row("resident memory"+among, memory...)
	testkit.Must(b, table.Finish(text))

	last := len(sizes) - 1
	testkit.Must(b, table.SaveRows(*rowsDir, page.Row{
		System: page.Provisioner, Measure: "mount → its PersistentVolume, p50", Setting: fmt.Sprint(sizes[last], " volumes"),
		Reference: fmt.Sprintf("Holdfast with %d volumes", sizes[0]),
		Values:    []page.Value{{Unit: "ms", Holdfast: medians[last], Reference: medians[0]}},
	}))
}

// row formats a table row. Sizes without a cell are left empty.
func row(label string, cells ...string) string {
	cells = append(cells, make([]string, len(sizes)-len(cells))...)
	return "| " + label + " | " + strings.Join(cells, " | ") + " |\n"
}

func sample(n int, measure func() time.Duration) []time.Duration {
	samples := make([]time.Duration, n)
	for i := range samples {
		samples[i] = measure()
	}
	return samples
}

// spread formats the median and the quantile q.
func spread(samples podlife.Series, q float64) string {
	return fmt.Sprintf("%.0f / %.0f ms", 1000*samples.Quantile(0.5).Seconds(), 1000*samples.Quantile(q).Seconds())
}
