package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/bench/page"
)

// A workload is what a source delivers step by step.
type workload struct {
	name   string
	pods   func(n int) int // how many pods a step changes
	relist bool            // those pods are unchanged but decoded again
	spec   bool            // change their spec instead of their status
	want   string          // the update that each step produces; "" for none
}

func none(int) int  { return 0 }
func one(int) int   { return 1 }
func all(n int) int { return n }

// sizes are pod counts: a node's default capacity, a large node, and far beyond.
var sizes = []int{110, 500, 5000}

// perRound returns how many steps are measured together: enough for accurate timing, and few enough
// that their pods fit in memory.
func perRound(w workload, n int) int {
	return max(2, min(400, 40_000/n, 20_000/max(1, w.pods(n))))
}

var workloads = []workload{
	{name: "unchanged", pods: none},
	{name: "unchanged, relisted", pods: all, relist: true},
	{name: "one spec changed", pods: one, spec: true, want: "UPDATE"},
	{name: "one status changed", pods: one, want: "RECONCILE"},
	{name: "all statuses changed", pods: all, want: "RECONCILE"},
}

// A cost is the cost of one step.
type cost struct {
	cpu    time.Duration // of the whole process, including garbage collection
	bytes  uint64
	allocs uint64
}

func run(ctx context.Context, file string, rounds int) error {
	head, err := page.Head("podconfig", fmt.Sprintf("Median of %d", rounds))
	if err != nil {
		return err
	}
	var b strings.Builder
	b.WriteString(head)
	b.WriteString("| pods | a set with | upstream | Holdfast | share of time, allocations | Holdfast, as a delta | share of time, allocations |\n|---|---|---|---|---|---|---|\n")
	for _, n := range sizes {
		for _, w := range workloads {
			up, err := measure(newUpstream(ctx), w, n, rounds)
			if err != nil {
				return fmt.Errorf("%d pods, %s, upstream: %w", n, w.name, err)
			}
			full, err := measure(newOurs(false), w, n, rounds)
			if err != nil {
				return fmt.Errorf("%d pods, %s, Holdfast: %w", n, w.name, err)
			}
			delta, deltaShare := "", ""
			if w.want != "" {
				c, err := measure(newOurs(true), w, n, rounds)
				if err != nil {
					return fmt.Errorf("%d pods, %s, Holdfast as a delta: %w", n, w.name, err)
				}
				delta, deltaShare = c.String(), share(c, up)
			}
			line := fmt.Sprintf("| %d | %s | %s | %s | %s | %s | %s |\n", n, w.name, up, full, share(full, up), delta, deltaShare)
			b.WriteString(line)
			fmt.Fprint(os.Stderr, line)
		}
	}
	if file == "" {
		fmt.Fprint(os.Stdout, b.String())
		return nil
	}
	return page.Replace(file, "podconfig", b.String())
}

// measure returns the median cost of a step. The steps are generated before timing starts and are
// the same for every merger; their updates are verified.
func measure(m merger, w workload, n, rounds int) (cost, error) {
	in := newInput(n)
	m.send(step{all: in.set})
	if u := m.recv(); u != (update{"ADD", n}) {
		return cost{}, fmt.Errorf("the first set gave %v", u)
	}
	var costs []cost
	for range rounds {
		c, err := round(m, w, in.steps(w, perRound(w, n)))
		if err != nil {
			return cost{}, err
		}
		costs = append(costs, c)
	}
	return median(costs), nil
}

// round merges steps. If they produce no update, the last of several hundred may still be in
// progress when timing stops.
func round(m merger, w workload, steps []step) (cost, error) {
	want := update{w.want, len(steps[0].changed)}
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	start, wrong := processTime(), 0
	for _, s := range steps {
		m.send(s)
		if w.want != "" && m.recv() != want {
			wrong++
		}
	}
	spent := processTime() - start
	runtime.ReadMemStats(&after)
	if wrong > 0 {
		return cost{}, errors.New("steps gave other updates than wanted")
	}
	merged := uint64(len(steps))
	return cost{spent / time.Duration(merged), (after.TotalAlloc - before.TotalAlloc) / merged, (after.Mallocs - before.Mallocs) / merged}, nil
}

// processTime returns the CPU time of this process, which excludes other processes on the host.
func processTime() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t); err != nil {
		panic(err) // every Linux has this clock
	}
	return time.Duration(t.Nano())
}

func median(costs []cost) cost {
	return cost{
		medianOf(costs, func(c cost) time.Duration { return c.cpu }),
		medianOf(costs, func(c cost) uint64 { return c.bytes }),
		medianOf(costs, func(c cost) uint64 { return c.allocs }),
	}
}

func medianOf[T int64 | uint64 | time.Duration](costs []cost, of func(cost) T) T {
	var all []T
	for _, c := range costs {
		all = append(all, of(c))
	}
	slices.Sort(all)
	return all[len(all)/2]
}

func (c cost) String() string {
	return fmt.Sprintf("%s, %.1f KiB, %d allocs", micros(c.cpu), float64(c.bytes)/1024, c.allocs)
}

func micros(d time.Duration) string {
	switch us := float64(d) / float64(time.Microsecond); {
	case us < 10:
		return fmt.Sprintf("%.1f µs", us)
	case us < 1000:
		return fmt.Sprintf("%.0f µs", us)
	default:
		return fmt.Sprintf("%.1f ms", us/1000)
	}
}

func share(of, beside cost) string {
	return fmt.Sprintf("%s, %s", fraction(float64(of.cpu), float64(beside.cpu)), fraction(float64(of.allocs), float64(beside.allocs)))
}

func fraction(of, beside float64) string {
	if of == 0 {
		return "0"
	}
	return fmt.Sprintf("1/%.1f", beside/of)
}
