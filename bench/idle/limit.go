package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// A node thrashes if it reads the same pages from the disk again and again, which shows as major faults.
const (
	// trialRest precedes the quiet period of a trial, which includes all work that is done once a minute.
	trialRest, trialQuiet = 15 * time.Second, time.Minute
	maxQuietFaults        = 400
	// maxFaults ends a trial early. Reading the binaries once takes a few thousand.
	maxFaults = 20_000
	// maxApplyCPU is for "kubectl apply" and the OpenAPI document, which take half of it with ample memory.
	maxApplyCPU = 2 * time.Second
)

// errTooSmall wraps the reason that a node does not work under a limit.
var errTooSmall = errors.New("too small")

// A limitRange is the memory limits to search, in MiB: the steps above low, up to high.
type limitRange struct{ low, high, step int }

// A limit is the smallest memory limit under which a node works.
type limit struct{ pods, mib int }

// smallest bisects the range. It tries high only if nothing below works.
func (r limitRange) smallest(try func(mib int) error) (int, error) {
	failing := 0
	steps := (r.high - r.low) / r.step
	working := steps + 1 // assumed
	for working-failing > 1 {
		middle := (failing + working) / 2
		switch err := try(r.low + middle*r.step); {
		case err == nil:
			working = middle
		case errors.Is(err, errTooSmall):
			failing = middle
		default:
			return 0, err
		}
	}
	if working > steps {
		return 0, fmt.Errorf("the node does not work under any limit up to %d MiB", r.high)
	}
	return r.low + working*r.step, nil
}

// findLimits searches the limits of a node without and with pods, side by side.
func findLimits(ctx context.Context, o options) ([]limit, error) {
	limits := []limit{{pods: 0}, {pods: manyPods}}
	group, ctx := errgroup.WithContext(ctx)
	for i := range limits {
		group.Go(func() (err error) {
			limits[i].mib, err = findLimit(ctx, o, limits[i].pods)
			return err
		})
	}
	return limits, group.Wait()
}

// findLimit runs its trials on a copy of the binaries. A cached page is charged to the cgroup that first
// reads it, so those that other processes use would not count.
func findLimit(ctx context.Context, o options, pods int) (mib int, err error) {
	dir, err := os.MkdirTemp("/var/tmp", "holdfast-bench-bin-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	runtimeDir := filepath.Join(filepath.Dir(o.bin), "runtime")
	if out, err := exec.CommandContext(ctx, "cp", "--recursive", "--dereference", o.bin, runtimeDir, dir).CombinedOutput(); err != nil {
		return 0, fmt.Errorf("copy the binaries: %w: %s", err, out)
	}
	return o.limits.smallest(func(mib int) error {
		if err := evictFromCache(dir); err != nil {
			return err
		}
		err := tryLimit(ctx, filepath.Join(dir, filepath.Base(o.bin)), o.bin, limit{pods, mib})
		if err == nil {
			say("%d pods under %d MiB: works", pods, mib)
		} else {
			say("%d pods under %d MiB: %v", pods, mib, err)
		}
		return err
	})
}

// evictFromCache removes the files of a directory from the page cache.
func evictFromCache(dir string) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		defer file.Close()
		if err := file.Sync(); err != nil { // dirty pages would stay
			return err
		}
		return unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED)
	})
}

// tryLimit starts a new node under a limit. It returns errTooSmall if the node does not work.
func tryLimit(ctx context.Context, binary, client string, l limit) (err error) {
	n, err := newNode(client, l.pods)
	if err != nil {
		return err
	}
	defer func() {
		if removeErr := n.remove(); removeErr != nil {
			err = removeErr
		}
	}()
	if err := n.setMemoryLimit(int64(l.mib) << 20); err != nil {
		return err
	}
	if err := n.configure(applications(l.pods), ""); err != nil {
		return err
	}
	if err := n.start(ctx, binary, false); err != nil {
		return err
	}

	var watcher sync.WaitGroup
	defer watcher.Wait()
	trial, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	watcher.Go(func() {
		for retry.Sleep(trial, time.Second) {
			if err := n.checkMemory(); err != nil {
				abort(err)
			}
		}
	})
	failure := n.checkWorks(trial)
	if trial.Err() != nil {
		failure = context.Cause(trial)
	}
	if failure == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	return fmt.Errorf("%w: %w", errTooSmall, failure)
}

// checkMemory returns an error if the node has lost a process for lack of memory, or thrashes.
func (n *node) checkMemory() error {
	if n.cgroups.OOMKills(n.host.Cgroup).N > 0 {
		return errors.New("a process was killed for lack of memory")
	}
	usage, err := n.usage()
	if err != nil {
		return err
	}
	if usage.MajorPageFaults.N > maxFaults {
		return fmt.Errorf("more than %d major faults", maxFaults)
	}
	return nil
}

// checkWorks returns an error unless the node starts its pods, rests without thrashing, and takes an apply.
func (n *node) checkWorks(ctx context.Context) error {
	if err := n.await(ctx, n.checkServes); err != nil {
		return err
	}
	retry.Sleep(ctx, trialRest)
	settled, err := n.usage()
	if err != nil {
		return err
	}
	retry.Sleep(ctx, trialQuiet)
	rested, err := n.usage()
	if err != nil {
		return err
	}
	if faults := rested.MajorPageFaults.N - settled.MajorPageFaults.N; faults > maxQuietFaults {
		return fmt.Errorf("%d major faults in a quiet minute", faults)
	}

	if err := n.apply(ctx); err != nil {
		return err
	}
	applied, err := n.usage()
	if err != nil {
		return err
	}
	if cpu := time.Duration(applied.CPU.N - rested.CPU.N); cpu > maxApplyCPU {
		return fmt.Errorf("the apply took %v of CPU", cpu.Round(time.Millisecond))
	}
	if err := n.checkServes(ctx); err != nil {
		return err
	}
	return n.checkMemory()
}

// apply applies a ConfigMap, and fetches the OpenAPI v2 document as Helm does.
func (n *node) apply(ctx context.Context) error {
	file := n.path("configmap.yaml")
	if err := os.WriteFile(file, []byte("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: applied}\n"), 0o600); err != nil {
		return err
	}
	if _, err := n.kubectl(ctx, "apply", "--filename", file); err != nil {
		return err
	}
	_, err := n.kubectl(ctx, "get", "--raw", "/openapi/v2")
	return err
}

// memoryDir returns the directory of the host's cgroup that has the memory controller.
func (n *node) memoryDir() string {
	if n.cgroups.V2() {
		return "/sys/fs/cgroup" + n.host.Cgroup
	}
	return "/sys/fs/cgroup/memory" + n.host.Cgroup
}

// setMemoryLimit limits the whole host, with its pods, kernel memory and page cache, and denies it swap.
func (n *node) setMemoryLimit(bytes int64) error {
	limitFile := "memory.limit_in_bytes"
	swapFile := "memory.swappiness"
	if n.cgroups.V2() {
		limitFile = "memory.max"
		swapFile = "memory.swap.max"
	}
	if err := os.WriteFile(filepath.Join(n.memoryDir(), limitFile), []byte(strconv.FormatInt(bytes, 10)), 0o600); err != nil {
		return err
	}
	swapFile = filepath.Join(n.memoryDir(), swapFile)
	if _, err := os.Stat(swapFile); errors.Is(err, fs.ErrNotExist) {
		return nil // the kernel has no swap
	}
	return os.WriteFile(swapFile, []byte("0"), 0o600)
}
