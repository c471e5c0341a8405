package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// A quantity is something that a node uses over time.
type quantity int

const (
	cpuSeconds   quantity = iota // of all processes but the pods', including those that have exited
	wakeupCount                  // voluntary context switches; preemptions depend on the host's other load
	writtenBytes                 // at the block device of the root directory
	flushCount
	logWrittenBytes // at the block device of the pods' logs
	logFlushCount
	numQuantities
)

type counts [numQuantities]float64

// counters are one reading of a node.
type counters struct {
	at      time.Time
	sources map[string]counts // cumulative, of each thread and of the host
	memory  float64           // anonymous memory and page tables, in bytes
}

// A cost is what a node has used in a period.
type cost struct {
	idleCase
	periods [numQuantities]time.Duration // over which each count was taken
	counts  counts
	memory  float64 // at the end
}

// since returns the cost between two readings. A thread that has exited in between is not counted.
func (c counters) since(before counters) cost {
	used := cost{memory: c.memory}
	for q := range numQuantities {
		used.periods[q] = c.at.Sub(before.at)
		for source, now := range c.sources {
			used.counts[q] += now[q] - before.sources[source][q]
		}
	}
	return used
}

// withCPUOf returns the cost with the CPU time and the wake-ups of another period.
func (c cost) withCPUOf(other cost) cost {
	for _, q := range []quantity{cpuSeconds, wakeupCount} {
		c.counts[q], c.periods[q] = other.counts[q], other.periods[q]
	}
	return c
}

func (c cost) perSecond(q quantity) float64 { return c.counts[q] / c.periods[q].Seconds() }

// fillHour extends a period in which the hourly work ran once to an hour, at the rates of a node
// without that work.
func (c cost) fillHour(without cost) cost {
	for q := range numQuantities {
		rest := time.Hour - c.periods[q]
		c.counts[q] += without.perSecond(q) * rest.Seconds()
		c.periods[q] = time.Hour
	}
	return c
}

func (n *idleNode) read() (counters, error) {
	c := counters{at: time.Now(), sources: map[string]counts{}}
	cpu, err := n.cpu()
	if err != nil {
		return c, fmt.Errorf("read the node's CPU time: %w", err)
	}
	written, flushes, err := n.deviceStat(diskDir)
	if err != nil {
		return c, err
	}
	logWritten, logFlushes, err := n.deviceStat(podLogsDir)
	if err != nil {
		return c, err
	}
	c.sources["host"] = counts{
		cpuSeconds:   cpu.Seconds(),
		writtenBytes: float64(written), flushCount: float64(flushes),
		logWrittenBytes: float64(logWritten), logFlushCount: float64(logFlushes),
	}
	c.addProcesses(n.proc("root/proc"))
	return c, nil
}

// addProcesses adds the processes of a proc filesystem, except the pods' applications.
func (c *counters) addProcesses(proc string) {
	processes, _ := filepath.Glob(proc + "/[0-9]*") // the pattern is valid
	for _, dir := range processes {
		name, process := readStatus(dir)
		if name == "demo" {
			continue
		}
		c.memory += 1024 * (process["RssAnon"] + process["VmPTE"])
		threads, _ := filepath.Glob(dir + "/task/*") // likewise
		for _, dir := range threads {
			if name, thread := readStatus(dir); name != "" {
				c.sources[dir] = counts{wakeupCount: thread["voluntary_ctxt_switches"]}
			}
		}
	}
}

// readStatus returns the name and the numeric fields of a process or thread. Both are empty if it has exited.
func readStatus(dir string) (name string, fields map[string]float64) {
	data, err := os.ReadFile(filepath.Join(dir, "status"))
	if err != nil {
		return "", nil
	}
	fields = map[string]float64{}
	for line := range strings.Lines(string(data)) {
		key, value, _ := strings.Cut(line, ":")
		value = strings.TrimSuffix(strings.TrimSpace(value), " kB")
		if key == "Name" {
			name = value
		} else if number, err := strconv.ParseFloat(value, 64); err == nil {
			fields[key] = number
		}
	}
	return name, fields
}

// cpu returns the CPU time of the host without that of its pods.
func (n *idleNode) cpu() (time.Duration, error) {
	all, err := n.usage()
	if err != nil {
		return 0, err
	}
	podGroups, err := filepath.Glob(filepath.Join(n.memoryDir(), "holdfast-*")) // none before the first pod
	if err != nil {
		return 0, err
	}
	nanos := all.CPU.N
	for _, dir := range podGroups {
		var pods cgroupfs.Reading
		if err := n.cgroups.Read(n.host.Cgroup+"/"+filepath.Base(dir), &pods); err != nil {
			return 0, err
		}
		nanos -= pods.CPU.N
	}
	return time.Duration(nanos), nil
}
