// Package cgroupfs reads CPU, memory, swap, process and pressure stats from cgroup v1, v2 or a
// hybrid hierarchy, and presents them in one form.
//
// A value that the kernel does not provide is unknown, which is distinct from 0. Memory is
// accounted as in cAdvisor, so the numbers match the upstream kubelet's. Reading a cgroup does not
// allocate, because a node has hundreds and reads them every few seconds.
//
// The package reads the cgroup filesystems, /proc, /sys/dev/block and, once, the mount table. It starts
// no goroutines and is safe for concurrent use.
package cgroupfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/sys/mountinfo"
	"github.com/opencontainers/cgroups"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// A Value is an optional number.
type Value struct {
	N     uint64
	Known bool
}

// Pointer returns a pointer to the number, or nil if it is unknown.
func (v Value) Pointer() *uint64 {
	if !v.Known {
		return nil
	}
	return &v.N
}

// A Reading is the usage of one cgroup at one instant.
type Reading struct {
	Time time.Time

	CPU Value // cumulative nanoseconds across all CPUs

	Memory          Value // bytes, including reclaimable page cache
	WorkingSet      Value // bytes, excluding inactive page cache
	ActiveCache     Value // bytes of WorkingSet that are page cache
	RSS             Value // bytes of anonymous memory
	MemoryLimit     Value // bytes; unknown if the cgroup has no limit of its own
	PageFaults      Value
	MajorPageFaults Value

	Swap      Value // bytes
	SwapLimit Value // bytes; unknown if unlimited

	Tasks Value // processes and threads

	CPUPressure, MemoryPressure, IOPressure Pressure
}

// Pressure is the pressure stall information (PSI) of one resource.
type Pressure struct {
	Known bool
	Some  PressureStats // at least one task was stalled
	Full  PressureStats // all tasks were stalled
}

// PressureStats holds the percentage of time stalled over the last 10, 60 and 300 seconds, and the
// total stall time in microseconds.
type PressureStats struct {
	Avg10, Avg60, Avg300 float64
	Total                uint64
}

// noLimit exceeds any real limit. cgroup v1 reports "unlimited" as about 2^63.
const noLimit = 1 << 62

// A Tree is the host's cgroup hierarchy. A cgroup is named by its path below the mount points, such
// as /kubepods/pod1234; "/" is the whole host.
type Tree struct {
	unified      bool              // cgroup v2 only
	dirs         map[string]string // mount point by v1 controller, or "" for the v2 hierarchy
	pressure     string            // directory of the host's PSI files
	proc         string            // the mount point of procfs
	blockDevices string            // the directory of sysfs that links to each block device by its number
	scratch      sync.Pool
	disks        sync.Map // the results of isDisk, by device number
}

const root = "/sys/fs/cgroup" // the same on every distribution

// New discovers the cgroup mounts.
func New() (*Tree, error) {
	if cgroups.IsCgroup2UnifiedMode() {
		return newTree(true, map[string]string{"": root}), nil
	}
	dirs, err := V1Mounts()
	if err != nil {
		return nil, err
	}
	if len(dirs) == 0 {
		return nil, errors.New("no cgroup filesystem is mounted")
	}
	return newTree(false, dirs), nil
}

// V1Mounts returns the mount point of each cgroup v1 controller and named hierarchy. On a hybrid
// host, the key "" has the mount point of the v2 hierarchy.
func V1Mounts() (map[string]string, error) {
	mounts, err := mounttable.Read(mountinfo.FSTypeFilter("cgroup"))
	if err != nil {
		return nil, fmt.Errorf("find cgroup filesystems: %w", err)
	}
	controllers, err := cgroups.ParseCgroupFile("/proc/self/cgroup")
	if err != nil {
		return nil, fmt.Errorf("list cgroup controllers: %w", err)
	}

	dirs := map[string]string{}
	for _, m := range slices.Backward(mounts) { // The first mount of a hierarchy wins.
		for option := range strings.SplitSeq(m.VFSOptions, ",") {
			if _, isController := controllers[option]; isController {
				dirs[strings.TrimPrefix(option, cgroups.CgroupNamePrefix)] = m.Mountpoint
			}
		}
	}
	if cgroups.IsCgroup2HybridMode() {
		dirs[""] = filepath.Join(root, "unified")
	}
	return dirs, nil
}

func newTree(unified bool, dirs map[string]string) *Tree {
	t := &Tree{unified: unified, dirs: dirs, pressure: "/proc/pressure", proc: "/proc", blockDevices: "/sys/dev/block"}
	t.scratch.New = func() any { return &scratch{data: make([]byte, 16<<10)} }
	return t
}

// V2 reports whether the host has only cgroup v2.
func (t *Tree) V2() bool { return t.unified }

// Read reads all stats of a cgroup into r. The error is fs.ErrNotExist if the cgroup does not
// exist.
func (t *Tree) Read(group string, r *Reading) error { return t.read(group, r, true) }

// ReadUsage is Read without pressure, swap and tasks.
func (t *Tree) ReadUsage(group string, r *Reading) error { return t.read(group, r, false) }

// read implements Read and ReadUsage. all adds pressure, swap and tasks.
func (t *Tree) read(group string, r *Reading, all bool) error {
	s := t.scratch.Get().(*scratch)
	defer t.scratch.Put(s)
	*r = Reading{Time: time.Now()}
	if t.unified {
		t.readV2(s, group, r, all)
	} else {
		t.readV1(s, group, r, all)
	}
	exists := r.CPU.Known || r.Memory.Known || r.WorkingSet.Known || r.Tasks.Known
	if !exists {
		return fmt.Errorf("read cgroup %s: %w", group, fs.ErrNotExist)
	}
	return nil
}

func (t *Tree) readV1(s *scratch, group string, r *Reading, all bool) {
	r.CPU = s.number(t.dirs["cpuacct"], group, "cpuacct.usage")
	r.Memory = s.number(t.dirs["memory"], group, "memory.usage_in_bytes")
	if stat := s.file(t.dirs["memory"], group, "memory.stat"); stat != nil {
		values := s.stat(stat, v1Names)
		r.setWorkingSet(values[0], values[7])
		r.RSS = values[1]
		r.PageFaults = values[2]
		r.MajorPageFaults = values[3]
		// The hierarchical limits in memory.stat may be those of a parent, so they are not reported. If
		// they are unlimited, the cgroup has no limit either, and its own limit files need not be read.
		memoryLimited := asLimit(values[4]).Known
		swapLimited := asLimit(values[6]).Known
		if memoryLimited {
			r.MemoryLimit = asLimit(s.number(t.dirs["memory"], group, "memory.limit_in_bytes"))
		}
		if all {
			r.Swap = values[5]
		}
		if all && swapLimited && r.MemoryLimit.Known {
			memoryAndSwap := asLimit(s.number(t.dirs["memory"], group, "memory.memsw.limit_in_bytes"))
			if memoryAndSwap.Known && memoryAndSwap.N >= r.MemoryLimit.N {
				r.SwapLimit = Value{memoryAndSwap.N - r.MemoryLimit.N, true}
			}
		}
	}

	if all {
		r.Tasks = s.number(t.dirs["pids"], group, "pids.current")
		t.readPressure(s, group, r)
	}
}

func (t *Tree) readV2(s *scratch, group string, r *Reading, all bool) {
	dir := t.dirs[""]
	if stat := s.file(dir, group, "cpu.stat"); stat != nil {
		if usec := s.stat(stat, v2CPUNames)[0]; usec.Known {
			r.CPU = Value{usec.N * 1000, true}
		}
	}

	r.Memory = s.number(dir, group, "memory.current")
	r.MemoryLimit = asLimit(s.number(dir, group, "memory.max"))
	if stat := s.file(dir, group, "memory.stat"); stat != nil {
		values := s.stat(stat, v2Names)
		anon := values[1]
		file := values[4]
		isRootWithoutUsage := group == "/" && !r.Memory.Known
		if isRootWithoutUsage && anon.Known && file.Known {
			// The root cgroup has no memory.current. cgroup v1 reports this sum for it.
			r.Memory = Value{anon.N + file.N, true}
		}
		r.setWorkingSet(values[0], values[5])
		r.RSS = values[1]
		r.PageFaults = values[2]
		r.MajorPageFaults = values[3]
	}

	if all {
		r.Swap = s.number(dir, group, "memory.swap.current")
		r.SwapLimit = asLimit(s.number(dir, group, "memory.swap.max"))
		r.Tasks = s.number(dir, group, "pids.current")
		t.readPressure(s, group, r)
	}
}

// readPressure reads PSI from the v2 hierarchy, even on a hybrid host, or from /proc for the root
// cgroup.
func (t *Tree) readPressure(s *scratch, group string, r *Reading) {
	if group == "/" {
		r.CPUPressure = parsePressure(s.file(t.pressure, "", "cpu"))
		r.MemoryPressure = parsePressure(s.file(t.pressure, "", "memory"))
		r.IOPressure = parsePressure(s.file(t.pressure, "", "io"))
		return
	}
	dir := t.dirs[""]
	r.CPUPressure = parsePressure(s.file(dir, group, "cpu.pressure"))
	r.MemoryPressure = parsePressure(s.file(dir, group, "memory.pressure"))
	r.IOPressure = parsePressure(s.file(dir, group, "io.pressure"))
}

// setWorkingSet subtracts the inactive page cache from r.Memory, which must have been read.
func (r *Reading) setWorkingSet(inactive, active Value) {
	if r.Memory.Known && inactive.Known {
		r.WorkingSet = Value{r.Memory.N - min(inactive.N, r.Memory.N), true}
	}
	if r.WorkingSet.Known && active.Known {
		r.ActiveCache = Value{min(active.N, r.WorkingSet.N), true}
	}
}

// asLimit interprets v as a limit. The result is unknown if v means "unlimited".
func asLimit(v Value) Value {
	if v.N >= noLimit {
		return Value{}
	}
	return v
}

// Processes returns the PIDs in a cgroup or, if it has none, those in its descendants. With cgroup
// v2, crun and systemd move a container's processes one level down.
func (t *Tree) Processes(group string) ([]int, error) {
	dir := t.dirs[""]
	if !t.unified {
		dir = t.dirs["memory"]
	}
	s := t.scratch.Get().(*scratch)
	ids, ok := s.numbers(dir, group, "cgroup.procs")
	t.scratch.Put(s)
	if !ok {
		return nil, fmt.Errorf("read processes of cgroup %s: %w", group, fs.ErrNotExist)
	}
	if len(ids) > 0 {
		return ids, nil
	}

	entries, err := os.ReadDir(filepath.Join(dir, group))
	if err != nil {
		return nil, fmt.Errorf("read processes of cgroup %s: %w", group, err)
	}
	for _, e := range entries {
		if e.IsDir() {
			below, _ := t.Processes(filepath.Join(group, e.Name())) // it may have been removed
			ids = append(ids, below...)
		}
	}
	return ids, nil
}
