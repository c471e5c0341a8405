package main

import (
	"fmt"
	"io"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// cost is the cost of one operation.
type cost struct {
	wall time.Duration
	cpu  time.Duration // of this process and its children
}

// measure returns the cost of a call. Nothing else runs in this process, and earlier writes have
// been flushed to disk.
func measure(call func() error) (cost, error) {
	runtime.GC()
	unix.Sync()
	began, used := time.Now(), processorTime()
	err := call()
	return cost{time.Since(began), processorTime() - used}, err
}

func processorTime() time.Duration {
	var sum time.Duration
	for _, who := range []int{unix.RUSAGE_SELF, unix.RUSAGE_CHILDREN} {
		var usage unix.Rusage
		if unix.Getrusage(who, &usage) == nil {
			sum += time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
		}
	}
	return sum
}

// costs are those of one operation, round by round.
type costs []cost

func (c costs) median() cost {
	var walls, cpus []time.Duration
	for _, one := range c {
		walls, cpus = append(walls, one.wall), append(cpus, one.cpu)
	}
	slices.Sort(walls)
	slices.Sort(cpus)
	return cost{walls[len(walls)/2], cpus[len(cpus)/2]}
}

const head = "| %s | upstream | Holdfast | time | upstream, CPU | Holdfast | CPU |\n|---|---|---|---|---|---|---|\n"

// row writes the results of one operation for both sides.
func row(to io.Writer, what string, upstream, ours costs) {
	u, o := upstream.median(), ours.median()
	fmt.Fprintf(to, "| %s | %s | %s | %.2f | %s | %s | %.2f |\n", what,
		short(u.wall), short(o.wall), float64(o.wall)/float64(u.wall),
		short(u.cpu), short(o.cpu), float64(o.cpu)/float64(u.cpu))
}

// short formats a duration to about three digits.
func short(d time.Duration) string {
	if d >= 100*time.Millisecond {
		return fmt.Sprintf("%d ms", d.Milliseconds())
	}
	return fmt.Sprintf("%.1f ms", float64(d)/1e6)
}
