// Command idle measures what a node costs while it is idle or in steady use: its CPU, memory and
// wake-ups, its writes at the block device, and the smallest memory limit under which it works.
//
// Each case is a node on an isolated host, and all run side by side. They do not disturb each other,
// because only CPU time and counters are read. The memory limits are searched while the other nodes
// settle, since a node that thrashes does slow the others down.
//
// CPU time is stable within minutes, but depends on the host's other load. Writes do not depend on that
// load, but recur only every half hour. So the CPU is measured only at the start of the idle period, and
// the host must be quiet only until then.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// manyPods is the size of the node with pods.
const manyPods = 30

// options are the command's flags.
type options struct {
	bin          string
	docs         bool
	settle, idle time.Duration
	cpuPeriod    time.Duration
	files        int
	inUse        bool
	limits       limitRange
}

// results has nil for a part that was not measured.
type results struct {
	costs  []cost
	limits []limit
	// busy is the mean number of the host's cores that were busy while the CPU was measured.
	busy float64
}

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "bench/idle:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	var o options
	flag.StringVar(&o.bin, "bin", "bin/holdfast", "the binary to measure, beside its directory runtime")
	flag.BoolVar(&o.docs, "docs", false, "write the table into docs/performance.md")
	flag.DurationVar(&o.settle, "settle", 11*time.Minute, "rest before the idle period; a node compacts its store and takes a snapshot ten minutes after its start, and the events of its start expire after an hour")
	flag.DurationVar(&o.idle, "idle", 30*time.Minute, "length of the idle period; 0 skips it. The usage history is written every 30 minutes")
	flag.DurationVar(&o.cpuPeriod, "cpu-period", 4*time.Minute, "for how much of the idle period the CPU is measured; an idle Go process collects garbage every two minutes")
	flag.IntVar(&o.files, "files", 0, "also measure a node with this many files in one container")
	flag.BoolVar(&o.inUse, "in-use", true, "also measure a node in use, which takes two nodes")
	flag.IntVar(&o.limits.low, "limit-low", 96, "a memory limit in MiB that is known to be too small")
	flag.IntVar(&o.limits.high, "limit-high", 592, "the largest memory limit to try, in MiB; 0 skips the search")
	flag.IntVar(&o.limits.step, "limit-step", 16, "precision of the search, in MiB")
	flag.Parse()
	if o.limits.step < 1 || o.cpuPeriod <= 0 {
		return errors.New("-limit-step and -cpu-period must be positive")
	}
	o.cpuPeriod = min(o.cpuPeriod, o.idle)
	var err error
	if o.bin, err = filepath.Abs(o.bin); err != nil {
		return err
	}
	// The longer the kernel keeps dirty pages, the more writes to one block it merges.
	expiry, err := os.ReadFile("/proc/sys/vm/dirty_expire_centisecs")
	if err != nil {
		return err
	}
	cfg := page.Config{
		Part: "idle", VersionCommand: []string{o.bin, "version"},
		Method: fmt.Sprintf("After %.0f minutes of rest, CPU and wake-ups over %.0f minutes, and writes over %.0f, with `vm.dirty_expire_centisecs=%s`.",
			o.settle.Minutes(), o.cpuPeriod.Minutes(), o.idle.Minutes(), bytes.TrimSpace(expiry)),
	}
	if o.docs {
		cfg.File = "docs/performance.md"
	}
	table, err := page.Begin(ctx, cfg)
	if err != nil {
		return err
	}

	r, err := measure(ctx, o)
	if err != nil {
		return err
	}
	text := r.table()
	if len(r.costs) > 0 {
		text += fmt.Sprintf("\nWhile the CPU was measured, the whole host with these nodes used %.2f cores.\n", r.busy)
	}
	return table.Finish(text)
}

func measure(ctx context.Context, o options) (r results, err error) {
	var nodes []*idleNode
	defer func() {
		for _, n := range nodes {
			err = errors.Join(err, n.remove())
		}
	}()
	for _, c := range o.cases() {
		say("starting the node with %s", c)
		n, err := startIdle(ctx, o.bin, c)
		if err != nil {
			return r, fmt.Errorf("the node with %s: %w", c, err)
		}
		nodes = append(nodes, n)
	}
	settled := time.Now().Add(o.settle)

	if o.limits.high > 0 {
		if r.limits, err = findLimits(ctx, o); err != nil {
			return r, err
		}
	}
	if len(nodes) == 0 {
		return r, nil
	}
	if !retry.Sleep(ctx, time.Until(settled)) {
		return r, ctx.Err()
	}

	say("idle until %s; the host must stay quiet until %s", time.Now().Add(o.idle).Format(time.TimeOnly), time.Now().Add(o.cpuPeriod).Format(time.TimeOnly))
	r.costs = make([]cost, len(nodes))
	group, ctx := errgroup.WithContext(ctx)
	for i, n := range nodes {
		group.Go(func() (err error) {
			r.costs[i], err = n.measure(ctx, o.cpuPeriod, o.idle)
			return err
		})
	}
	group.Go(func() (err error) {
		r.busy, err = procfs.BusyCores(ctx, procfs.HostCPU, o.cpuPeriod)
		return err
	})
	err = group.Wait()
	return r, err
}

func (o options) cases() []idleCase {
	if o.idle <= 0 {
		return nil
	}
	cases := []idleCase{{}, {pods: manyPods}}
	if o.files > 0 {
		cases = append(cases, idleCase{pods: manyPods, files: o.files})
	}
	if o.inUse {
		cases = append(cases, idleCase{pods: manyPods, inUse: true}, inUseCase())
	}
	return cases
}

// say prints a progress message.
func say(format string, args ...any) {
	fmt.Fprintf(os.Stderr, time.Now().Format(time.TimeOnly)+" "+format+"\n", args...)
}
