package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// An idleCase is what an idle node runs.
type idleCase struct {
	pods  int
	files int // in the writable layer of one container
}

func (c idleCase) String() string {
	if c.files == 0 {
		return fmt.Sprintf("%d pods", c.pods)
	}
	return fmt.Sprintf("%d pods, %d files in one", c.pods, c.files)
}

// counters are cumulative.
type counters struct {
	at      time.Time
	cpu     time.Duration    // of all processes but the pods', including those that have exited
	wakeups map[string]int64 // by thread: how often it was put on a CPU
	written int64            // bytes at the block device
	flushes int64
}

// A cost is what an idle node has used in a period.
type cost struct {
	idleCase
	period, cpu               time.Duration
	wakeups, written, flushes int64
}

// since returns the cost between two readings. A thread that has exited in between is not counted.
func (c counters) since(before counters) cost {
	used := cost{period: c.at.Sub(before.at), cpu: c.cpu - before.cpu, written: c.written - before.written, flushes: c.flushes - before.flushes}
	for thread, n := range c.wakeups {
		used.wakeups += n - before.wakeups[thread]
	}
	return used
}

// An idleNode has its root directory on a block device of its own, so that the filesystem's journal and
// metadata count as its writes.
type idleNode struct {
	*node
	idleCase idleCase
}

func startIdle(ctx context.Context, binary string, c idleCase) (_ *idleNode, err error) {
	n, err := newNode(binary, c.pods)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, n.remove())
		}
	}()
	if err := n.start(ctx, binary, true); err != nil {
		return nil, err
	}
	if err := n.awaitServing(ctx); err != nil {
		return nil, err
	}
	idle := &idleNode{n, c}
	if c.files > 0 {
		if err := idle.createFiles(); err != nil {
			return nil, fmt.Errorf("create files in a container: %w", err)
		}
	}
	return idle, nil
}

// createFiles creates empty files in the writable layer of one container.
func (n *idleNode) createFiles() error {
	const filesPerDir = 200
	pid, err := n.containerProcess()
	if err != nil {
		return err
	}
	for i := range n.idleCase.files {
		dir := fmt.Sprintf("/proc/%d/root/cache/%d", pid, i/filesPerDir)
		if i%filesPerDir == 0 {
			if err := os.MkdirAll(dir, 0o755); err != nil {
				return err
			}
		}
		if err := os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), nil, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// containerProcess returns a process of one of the node's application containers.
func (n *idleNode) containerProcess() (int, error) {
	names, err := filepath.Glob("/proc/[0-9]*/comm")
	if err != nil {
		return 0, err
	}
	for _, file := range names {
		dir := filepath.Dir(file)
		name, _ := os.ReadFile(file)                           // the process may have exited
		cgroup, _ := os.ReadFile(filepath.Join(dir, "cgroup")) // likewise
		if string(name) == "demo\n" && strings.Contains(string(cgroup), n.host.Cgroup+"/") {
			return strconv.Atoi(filepath.Base(dir))
		}
	}
	return 0, errors.New("no container runs")
}

// measure leaves the node alone for a period, and then checks that it still works.
func (n *idleNode) measure(ctx context.Context, period time.Duration) (cost, error) {
	// Freezing empties the journal, so that earlier metadata is not written during the period.
	for _, step := range []string{"--freeze", "--unfreeze"} {
		if out, err := exec.CommandContext(context.WithoutCancel(ctx), "fsfreeze", step, n.disk()).CombinedOutput(); err != nil {
			return cost{}, fmt.Errorf("fsfreeze %s: %w: %s", step, err, out)
		}
	}
	before, err := n.read()
	if err != nil {
		return cost{}, err
	}
	if !retry.Sleep(ctx, period) {
		return cost{}, ctx.Err()
	}
	after, err := n.read()
	if err != nil {
		return cost{}, err
	}
	if err := n.checkServes(ctx); err != nil {
		return cost{}, fmt.Errorf("the node with %s, after the idle period: %w", n.idleCase, err)
	}
	used := after.since(before)
	used.idleCase = n.idleCase
	return used, nil
}

// disk returns the path of the node's filesystem outside its mount namespace.
func (n *idleNode) disk() string { return fmt.Sprintf("/proc/%d/root%s", n.cmd.Process.Pid, diskDir) }

func (n *idleNode) read() (c counters, err error) {
	c.at = time.Now()
	if c.cpu, err = n.cpu(); err != nil {
		return c, fmt.Errorf("read the node's CPU time: %w", err)
	}
	if c.wakeups, err = n.wakeups(); err != nil {
		return c, fmt.Errorf("read the node's wake-ups: %w", err)
	}
	var disk unix.Stat_t
	if err := unix.Stat(n.disk(), &disk); err != nil {
		return c, fmt.Errorf("find the node's block device: %w", err)
	}
	stat, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(disk.Dev), unix.Minor(disk.Dev)))
	if err != nil {
		return c, err
	}
	c.written, c.flushes, err = parseBlockStat(string(stat))
	return c, err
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
	return time.Duration(nanos), nil //nolint:gosec // not 292 years
}

// wakeups returns how often each thread of the node's own processes has been put on a CPU.
func (n *idleNode) wakeups() (map[string]int64, error) {
	dir := n.memoryDir()
	if n.cgroups.V2() {
		dir = filepath.Join(dir, "init") // see the script of package isolated
	}
	pids, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
	if err != nil {
		return nil, err
	}
	counts := map[string]int64{}
	for pid := range strings.FieldsSeq(string(pids)) {
		threads, _ := filepath.Glob("/proc/" + pid + "/task/*/schedstat") // the pattern is valid
		for _, file := range threads {
			data, _ := os.ReadFile(file) // the thread may have exited
			var running, waiting, count int64
			if _, err := fmt.Sscan(string(data), &running, &waiting, &count); err == nil {
				counts[file] = count
			}
		}
	}
	return counts, nil
}

// parseBlockStat parses /sys/block/DEVICE/stat; see the kernel's Documentation/block/stat.rst.
func parseBlockStat(text string) (written, flushes int64, err error) {
	const sectorsField, flushesField, sectorSize = 6, 15, 512
	fields := strings.Fields(text)
	if len(fields) <= flushesField {
		return 0, 0, fmt.Errorf("the block device's stats %q do not count flushes; Linux 5.5 does", text)
	}
	sectors, err := strconv.ParseInt(fields[sectorsField], 10, 64)
	if err != nil {
		return 0, 0, err
	}
	flushes, err = strconv.ParseInt(fields[flushesField], 10, 64)
	return sectors * sectorSize, flushes, err
}
