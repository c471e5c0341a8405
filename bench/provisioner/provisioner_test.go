// Package provisioner measures holdfast-provisioner, with its default flags, against a real control
// plane, and the speed of its wipes. "bench/run provisioner" and "bench/run wipe" run it.
package provisioner

import (
	"flag"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

var (
	program  = flag.String("program", "", "the holdfast-provisioner to measure")
	pageFile = flag.String("page", "", "the page to write the results into; default: only print them")
	mounts   = flag.Int("mounts", 100, "how many new mounts are timed on each node")
	claims   = flag.Int("claims", 10, "how many deleted claims are timed")
	foreign  = flag.Int("foreign", 10000, "how many PVs other nodes have")
	idle     = flag.Duration("idle", time.Minute, "how long the idle provisioners are watched")
)

// sizes include the results of the upstream provisioner v2.9.0 from an earlier, separate run.
var sizes = []struct {
	volumes                   int
	start, mount, cpu, memory string
}{
	{10, "0.6 s", "mean 7.4 s, max 9.9 s", "20 ms", "42 MB"},
	{100, "18.5 s", "mean 5.9 s, max 8.7 s", "20 ms", "45 MB"},
	{1000, "199 s", "mean 5.0 s, max 7.7 s", "110 ms", "50–54 MB"},
}

func TestMain(m *testing.M) {
	disktest.Isolate()
	m.Run()
}

func BenchmarkProvisioner(b *testing.B) {
	testenv.Need(b, "root", *program)
	head, err := page.Head("provisioner", fmt.Sprintf("One start, %v idle, claims in %d and mounts in %d", *idle, *claims, *mounts))
	must(b, err)
	c := controlplane.Start(b, controlplane.Config{})

	var text strings.Builder
	text.WriteString(head + "| | volumes | Holdfast | upstream v2.9.0 (not of this run) |\n|---|---|---|---|\n")
	row := func(what string, volumes int, ours, upstream string) {
		line := fmt.Sprintf("| %s | %d | %s | %s |\n", what, volumes, ours, upstream)
		text.WriteString(line)
		fmt.Print(line)
	}

	var nodes []*node
	for i, size := range sizes {
		n := newNode(b, c, fmt.Sprint("node-", size.volumes), size.volumes)
		row("start → all PVs", size.volumes, fmt.Sprintf("%.2f s", n.start().Seconds()), size.start)
		if i == 0 {
			took := sample(*claims, n.turnaround)
			row("claim deleted → PV available again", size.volumes, fmt.Sprintf("p50 %s, max %s", quantile(took, 0.5), quantile(took, 1)), "mean 21.2 s, max 26.0 s")
			row("resident memory, no foreign PVs", size.volumes, megabytes(n.usage().RSS), size.memory)
			c.Stop(controlplane.Scheduler, controlplane.ControllerManager) // they would go through every PV, on the same cores
		}
		var withdrawn []time.Duration
		offered := sample(*mounts, func() time.Duration {
			offer, withdrawal := n.mountAndUnmount()
			withdrawn = append(withdrawn, withdrawal)
			return offer
		})
		row("mount → PV visible", size.volumes, spread(offered), size.mount)
		row("unmount → PV withdrawn", size.volumes, spread(withdrawn), "never")
		nodes = append(nodes, n)
	}

	createForeignPVs(b, c, *foreign)
	late := newNode(b, c, "node-late", sizes[0].volumes)
	among := fmt.Sprintf(", %d foreign PVs", *foreign)
	row("start → all PVs"+among, sizes[0].volumes, fmt.Sprintf("%.2f s", late.start().Seconds()), "–")
	row("resident memory after that start", sizes[0].volumes, megabytes(late.usage().RSS), "121 MB with 10,000")

	var before []time.Duration
	for _, n := range nodes {
		before = append(before, n.usage().CPU)
	}
	time.Sleep(*idle)
	for i, size := range sizes {
		now := nodes[i].usage()
		perMinute := float64((now.CPU - before[i]).Milliseconds()) / idle.Minutes()
		row("CPU per idle minute"+among, size.volumes, fmt.Sprintf("%.0f ms", perMinute), size.cpu+" with none")
		row("resident memory"+among, size.volumes, megabytes(now.RSS), size.memory+" with none")
	}
	if *pageFile != "" {
		must(b, page.Replace(*pageFile, "provisioner", text.String()))
	}
}

func sample(n int, measure func() time.Duration) []time.Duration {
	samples := make([]time.Duration, n)
	for i := range samples {
		samples[i] = measure()
	}
	return samples
}

// quantile is by nearest rank.
func quantile(samples []time.Duration, q float64) string {
	slices.Sort(samples)
	return fmt.Sprintf("%.0f ms", 1000*samples[int(math.Ceil(q*float64(len(samples))))-1].Seconds())
}

func spread(samples []time.Duration) string {
	return fmt.Sprintf("p50 %s, p99 %s, max %s", quantile(samples, 0.5), quantile(samples, 0.99), quantile(samples, 1))
}

func megabytes(bytes int64) string { return fmt.Sprintf("%.0f MB", float64(bytes)/1e6) }

func must(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}
