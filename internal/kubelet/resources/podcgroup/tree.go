package podcgroup

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/cgroups"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// root is where every distribution mounts the cgroup filesystems.
const root = "/sys/fs/cgroup"

// A tree is the host's cgroup hierarchies. A cgroup is named by its path below the mount points.
type tree struct {
	unified bool              // v2 only
	dirs    map[string]string // mount point by controller: v1 names, or "" for the v2 hierarchy
}

// detect finds the mounted hierarchies. On a hybrid host it includes the v2 hierarchy, which has no
// controllers but in which runtimes also create cgroups.
func detect() (tree, error) {
	if cgroups.IsCgroup2UnifiedMode() {
		return tree{unified: true, dirs: map[string]string{"": root}}, nil
	}
	dirs, err := cgroupfs.V1Mounts()
	return tree{dirs: dirs}, err
}

// mounts returns the distinct mount points; controllers may share one.
func (t tree) mounts() []string {
	var all []string
	for _, dir := range t.dirs {
		all = append(all, dir)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// has reports whether a cgroup exists in any hierarchy.
func (t tree) has(group string) bool {
	return slices.ContainsFunc(t.mounts(), func(mount string) bool {
		_, err := os.Stat(filepath.Join(mount, group))
		return err == nil
	})
}

// create creates a cgroup that will contain other cgroups, and its parents, in every hierarchy.
func (t tree) create(group string) error {
	if err := t.createLeaf(group); err != nil || !t.unified {
		return err
	}
	return delegate(filepath.Join(t.dirs[""], group))
}

// createLeaf creates a cgroup and its parents like create, but does not enable controllers for the
// cgroup's children. Under v2, a cgroup that does so cannot contain processes.
func (t tree) createLeaf(group string) error {
	for _, mount := range t.mounts() {
		if !t.unified && mount == t.dirs[""] {
			continue // a hybrid host's v2 hierarchy has no limits and matters only for removal
		}
		if !t.unified && t.isReadyV1(mount, group) {
			continue
		}
		dir := mount
		for part := range strings.SplitSeq(strings.Trim(group, "/"), "/") {
			if t.unified {
				if err := delegate(dir); err != nil {
					return err
				}
			}
			parent := dir
			dir = filepath.Join(dir, part)
			if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
				return err
			}
			if !t.unified && mount == t.dirs["cpuset"] {
				if err := inheritCPUSet(parent, dir); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// isReadyV1 reports whether a cgroup exists in a v1 hierarchy and needs no values from its
// parents.
func (t tree) isReadyV1(mount, group string) bool {
	if mount != t.dirs["cpuset"] {
		return unix.Access(filepath.Join(mount, group), unix.F_OK) == nil
	}
	for _, name := range []string{"cpuset.cpus", "cpuset.mems"} {
		if have, _ := os.ReadFile(filepath.Join(mount, group, name)); len(bytes.TrimSpace(have)) == 0 {
			return false
		}
	}
	return true
}

// inheritCPUSet initializes a new v1 cpuset from its parent, because an empty one accepts no
// processes.
func inheritCPUSet(parent, dir string) error {
	for _, name := range []string{"cpuset.cpus", "cpuset.mems"} {
		have, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if len(bytes.TrimSpace(have)) > 0 {
			continue
		}
		value, err := os.ReadFile(filepath.Join(parent, name))
		if err != nil {
			return err
		}
		if err := write(dir, name, string(bytes.TrimSpace(value))); err != nil {
			return err
		}
	}
	return nil
}

// delegate enables all of a v2 cgroup's controllers for its children.
func delegate(dir string) error {
	have, err := os.ReadFile(filepath.Join(dir, "cgroup.controllers"))
	if err != nil {
		return err
	}
	on, err := os.ReadFile(filepath.Join(dir, "cgroup.subtree_control"))
	if err != nil {
		return err
	}
	enabled := strings.Fields(string(on))
	for controller := range strings.FieldsSeq(string(have)) {
		if slices.Contains(enabled, controller) {
			continue
		}
		// Enable them one at a time, so that one that fails (cpu, while a real-time process runs)
		// does not block the others.
		err := os.WriteFile(filepath.Join(dir, "cgroup.subtree_control"), []byte("+"+controller), 0o644)
		if err != nil && slices.Contains([]string{"cpu", "memory", "pids"}, controller) {
			return fmt.Errorf("delegate controller %s: %w", controller, err)
		}
	}
	return nil
}

// set writes the limits of a pod's cgroup.
func (t tree) set(group string, l limits) error {
	if err := t.setShares(group, cpuShares(l.milliCPU)); err != nil {
		return err
	}
	if t.unified {
		return t.setV2(group, l)
	}
	return t.setV1(group, l)
}

// setShares writes a cgroup's CPU weight, given as v1 shares.
func (t tree) setShares(group string, shares int64) error {
	if t.unified {
		return t.write("", group, "cpu.weight", number(cpuWeight(shares)))
	}
	return t.write("cpu", group, "cpu.shares", number(shares))
}

// bound sets a cgroup's memory limit in bytes and its PID limit. 0 means unlimited. The two limits are
// independent: cgroup v1 rejects a memory limit below the current usage, and the PID limit must apply even
// then.
func (t tree) bound(group string, memory, pids int64) error {
	var memoryErr, pidsErr error
	if t.unified {
		memoryErr = t.write("", group, "memory.max", formatLimit(memory, "max"))
		pidsErr = t.write("", group, "pids.max", formatLimit(pids, "max"))
	} else {
		memoryErr = t.write("memory", group, "memory.limit_in_bytes", formatLimit(memory, "-1"))
		pidsErr = t.write("pids", group, "pids.max", formatLimit(pids, "max"))
	}
	return errors.Join(memoryErr, pidsErr)
}

func (t tree) setV1(group string, l limits) error {
	// The controllers are independent, so a limit that fails does not prevent the others.
	cpuErr := t.setCPUV1(group, l)
	boundErr := t.bound(group, l.memory, l.pids)
	hugePagesErr := t.setHugePages("hugetlb", group, ".limit_in_bytes", l.hugePages)
	return errors.Join(cpuErr, boundErr, hugePagesErr)
}

// setCPUV1 writes the CFS period and then the quota, which is correct only for that period.
func (t tree) setCPUV1(group string, l limits) error {
	if err := t.setPeriodV1(group, l.period); err != nil {
		return err
	}
	return t.write("cpu", group, "cpu.cfs_quota_us", formatLimit(l.quota, "-1"))
}

// setPeriodV1 changes the CFS period. It removes the quota first, because the kernel rejects a
// period that would put the ratio of quota to period below that of a child cgroup.
func (t tree) setPeriodV1(group string, period int64) error {
	if have, err := t.number("cpu", group, "cpu.cfs_period_us"); err == nil && have == uint64(period) {
		return nil
	}
	if err := t.write("cpu", group, "cpu.cfs_quota_us", "-1"); err != nil {
		return err
	}
	return t.write("cpu", group, "cpu.cfs_period_us", number(period))
}

func (t tree) setV2(group string, l limits) error {
	if l.swap != "" {
		if err := t.write("", group, "memory.swap.max", string(l.swap)); err != nil {
			return err
		}
	}

	// The controllers are independent, so a limit that fails does not prevent the others.
	cpuErr := t.write("", group, "cpu.max", fmt.Sprintf("%s %d", formatLimit(l.quota, "max"), l.period))
	boundErr := t.bound(group, l.memory, l.pids)
	hugePagesErr := t.setHugePages("", group, ".max", l.hugePages)
	return errors.Join(cpuErr, boundErr, hugePagesErr)
}

// setHugePages limits every page size that the kernel supports to the pod's request, which is zero
// for sizes that it did not request. It limits the reserved pages too. Otherwise a process could map
// more pages than it may use, and would get SIGBUS when it accesses them.
func (t tree) setHugePages(controller, group, suffix string, want map[string]int64) error {
	mount, ok := t.dirs[controller]
	if !ok {
		return nil
	}
	files, err := filepath.Glob(filepath.Join(mount, group, "hugetlb.*"+suffix))
	if err != nil {
		return err
	}
	var errs []error
	for _, file := range files {
		name := filepath.Base(file)
		size, isReserved := strings.CutSuffix(strings.TrimSuffix(strings.TrimPrefix(name, "hugetlb."), suffix), ".rsvd")
		err := t.write(controller, group, name, number(want[size]))
		if isReserved && errors.Is(err, unix.EBUSY) {
			continue // The pod has reserved more under an earlier release, and must keep running.
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// write sets one value of a cgroup, if the host has the controller and the value differs.
func (t tree) write(controller, group, name, value string) error {
	mount, ok := t.dirs[controller]
	if !ok {
		return nil
	}
	dir := filepath.Join(mount, group)
	have, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			if _, statErr := os.Stat(dir); statErr == nil {
				return nil // a kernel without that controller or feature, such as CFS quotas
			}
		}
		return err
	}
	if sameValue(string(bytes.TrimSpace(have)), value) {
		return nil
	}
	return write(dir, name, value)
}

// unlimitedV1 exceeds any real memory limit. Cgroup v1 takes -1 for no limit, and reports it as the largest
// multiple of the page size.
const unlimitedV1 = 1 << 62

// sameValue compares a value read from the kernel with one to be written.
func sameValue(have, want string) bool {
	if have == want {
		return true
	}
	if want != "-1" {
		return false
	}
	n, err := strconv.ParseInt(have, 10, 64)
	return err == nil && n > unlimitedV1
}

// write writes a value to the existing control file name in dir.
func write(dir, name, value string) error {
	f, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	err = errors.Join(err, f.Close())
	if err != nil {
		return fmt.Errorf("write %q: %w", value, err)
	}
	return nil
}

// remove removes a cgroup and its empty children from every hierarchy, continuing past busy ones.
func (t tree) remove(group string) error {
	var errs []error
	for _, mount := range t.mounts() {
		errs = append(errs, removeDir(filepath.Join(mount, group)))
	}
	return errors.Join(errs...)
}

// removeDir removes cgroups bottom-up. Control files cannot be unlinked: rmdir alone removes a
// cgroup, and fails while it has processes.
func removeDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	var errs []error
	for _, entry := range entries {
		if entry.IsDir() {
			errs = append(errs, removeDir(filepath.Join(dir, entry.Name())))
		}
	}

	if err := errors.Join(errs...); err != nil {
		return err
	}
	switch err := unix.Rmdir(dir); {
	case errors.Is(err, unix.EBUSY):
		return fmt.Errorf("%s: %w", dir, ErrBusy)
	case err != nil && !errors.Is(err, unix.ENOENT):
		return &fs.PathError{Op: "rmdir", Path: dir, Err: err}
	}
	return nil
}

// processes returns the sorted, distinct PIDs in a cgroup and its children. It omits processes that
// have no PID in this namespace.
func (t tree) processes(group string) ([]int, error) {
	var pids []int
	for _, mount := range t.mounts() {
		err := filepath.WalkDir(filepath.Join(mount, group), func(name string, entry fs.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) { // missing, or removed during the walk
				return nil
			}
			if err != nil || entry.Name() != "cgroup.procs" {
				return err
			}
			data, err := os.ReadFile(name)
			if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENODEV) {
				return err
			}
			for line := range strings.FieldsSeq(string(data)) {
				if pid, err := strconv.Atoi(line); err == nil && pid > 0 {
					pids = append(pids, pid)
				}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	slices.Sort(pids)
	return slices.Compact(pids), nil
}

// children returns the names of a cgroup's direct children in all hierarchies, with duplicates.
func (t tree) children(group string) ([]string, error) {
	var names []string
	for _, mount := range t.mounts() {
		entries, err := os.ReadDir(filepath.Join(mount, group))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		for _, entry := range entries {
			if entry.IsDir() {
				names = append(names, entry.Name())
			}
		}
	}
	return names, nil
}

func number(n int64) string { return strconv.FormatInt(n, 10) }

// formatLimit formats a limit. For 0 it returns unlimited, the control file's word for no limit.
func formatLimit(n int64, unlimited string) string {
	if n == 0 {
		return unlimited
	}
	return number(n)
}

// kernelSize formats a page size as the kernel does: 2MB, 1GB, 64KB.
func kernelSize(size int64) string {
	const kib = 1 << 10
	units := []string{"B", "KB", "MB", "GB"}
	i := 0
	for size >= kib && size%kib == 0 && i < len(units)-1 {
		size /= kib
		i++
	}
	return number(size) + units[i]
}
