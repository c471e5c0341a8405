package cgroupfs

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

var (
	throttleNames  = []string{"nr_periods", "nr_throttled"}
	processIONames = []string{"read_bytes:", "write_bytes:"}
)

// Throttling returns how many CPU periods of a cgroup have elapsed, and in how many of them it used
// up its quota. Periods elapse only while a cgroup that has a quota is running.
func (t *Tree) Throttling(group string) (periods, throttled Value) {
	s := t.scratch.Get().(*scratch)
	defer t.scratch.Put(s)

	dir := t.dirs["cpu"]
	if t.unified {
		dir = t.dirs[""]
	}
	values := s.stat(s.file(dir, group, "cpu.stat"), throttleNames)
	return values[0], values[1]
}

// DiskIO returns the bytes that a cgroup has read from disks and written to them. pids are the
// cgroup's processes.
//
// Only the io controller of cgroup v2 can tell whose pages the kernel writes back. Without that
// controller the result is the sum of the processes' own counters. That sum falls when a process
// exits, unless its parent is in the cgroup too.
func (t *Tree) DiskIO(group string, pids []int) (read, written Value) {
	s := t.scratch.Get().(*scratch)
	defer t.scratch.Put(s)

	if !t.unified {
		return t.processIO(s, pids)
	}
	stat := s.file(t.dirs[""], group, "io.stat")
	if stat == nil && !s.exists(t.dirs[""], group, "io.stat") {
		return t.processIO(s, pids)
	}

	read.Known = true
	written.Known = true
	for _, device := range parseV2IO(stat, nil) {
		if t.isDisk(device.Major, device.Minor) {
			read.N += device.ReadBytes
			written.N += device.WriteBytes
		}
	}
	return read, written
}

// processIO sums the I/O counters of processes. A process's counters include those of the children
// that it has waited for.
func (t *Tree) processIO(s *scratch, pids []int) (read, written Value) {
	for _, pid := range pids {
		values := s.stat(s.file(t.proc, strconv.Itoa(pid), "io"), processIONames)
		if !values[0].Known || !values[1].Known {
			continue // the process has exited
		}
		read = Value{read.N + values[0].N, true}
		written = Value{written.N + values[1].N, true}
	}
	return read, written
}

// isDisk reports whether a block device stores data itself. LVM, dm-crypt and loop devices do not:
// they pass I/O on, and the kernel counts it again on the device below. Nor does zram, which is memory.
// The result is cached, because a device number is reused only for a device of the same kind.
func (t *Tree) isDisk(major, minor uint32) bool {
	number := unix.Mkdev(major, minor)
	if cached, ok := t.disks.Load(number); ok {
		return cached.(bool)
	}

	dir := filepath.Join(t.blockDevices, fmt.Sprintf("%d:%d", major, minor))
	target, err := os.Readlink(dir)
	if err != nil {
		return true // the device was removed, or sysfs does not show it
	}
	name := filepath.Base(target)
	lower, _ := os.ReadDir(filepath.Join(dir, "slaves")) // a device without the directory has none
	virtual := len(lower) > 0 || strings.HasPrefix(name, "loop") || strings.HasPrefix(name, "zram")
	t.disks.Store(number, !virtual)
	return !virtual
}
