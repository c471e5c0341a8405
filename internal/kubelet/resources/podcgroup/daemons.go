package podcgroup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Reserved contains the limits of an existing cgroup of the host's daemons. A zero amount leaves the
// cgroup's setting unchanged.
type Reserved struct {
	Kind     string // "kube reserved" or "system reserved", for events
	Cgroup   string // kubeReservedCgroup or systemReservedCgroup
	MilliCPU int64  // determines the CPU weight
	Memory   int64  // bytes; with cgroup v2 the kernel also protects them from reclaim
	PIDs     int64  // processes and threads
}

// EnforceReserved applies the limits of a reserved cgroup. As upstream, it does not create the
// cgroup, which belongs to the host.
func (m *Manager) EnforceReserved(ctx context.Context, r Reserved) error {
	if err := m.Resolve(ctx); err != nil {
		return err
	}
	group := path.Join("/", r.Cgroup)
	systemd := m.layout.Load().Systemd
	if systemd {
		// The name stands for a slice, unless only a cgroup with the literal name exists.
		if slice := sliceOf(group); m.tree.has(slice) || !m.tree.has(group) {
			group = slice
		}
	}
	if !m.tree.has(group) {
		return fmt.Errorf("cgroup %s does not exist: create it, or remove its entry from enforceNodeAllocatable", group)
	}
	// Set the limits of a unit through systemd too, which would otherwise overwrite the cgroup's files.
	if systemd && slices.Contains([]string{sliceSuffix, ".service", ".scope"}, path.Ext(group)) {
		if err := setProperties(ctx, path.Base(group), reservedProperties(m.V2(), r)); err != nil {
			return fmt.Errorf("set the limits of %s: %w", path.Base(group), err)
		}
	}
	if err := m.tree.reserve(group, r); err != nil {
		return fmt.Errorf("limit cgroup %s: %w", group, err)
	}
	return nil
}

// sliceOf returns the slice that upstream derives from the name of a reserved cgroup under the
// systemd driver: /runtime is /runtime.slice, and /a-b.slice is /a.slice/a-b.slice.
func sliceOf(name string) string {
	group := "/"
	for part := range strings.SplitSeq(strings.TrimSuffix(path.Base(name), sliceSuffix), "-") {
		group = Driver{Systemd: true}.below(group, part)
	}
	return group
}

// reservedProperties returns the systemd properties for the amounts of r that are not zero.
func reservedProperties(unified bool, r Reserved) properties {
	p := boundProperties(unified, r.Memory, r.PIDs)
	maps.DeleteFunc(p, func(_ string, limit uint64) bool { return limit == orInfinity(0) })
	if unified && r.Memory > 0 {
		p["MemoryMin"] = uint64(r.Memory)
	}
	if r.MilliCPU > 0 {
		maps.Copy(p, weightProperties(unified, cpuShares(r.MilliCPU)))
	}
	return p
}

// reserve writes the amounts of r that are not zero.
func (t tree) reserve(group string, r Reserved) error {
	memoryController := "memory"
	memoryFile := "memory.limit_in_bytes"
	pidsController := "pids"
	if t.unified {
		memoryController = ""
		memoryFile = "memory.max"
		pidsController = ""
		// Without the parent's controllers the files would be missing, and the limits skipped.
		if err := t.createLeaf(group); err != nil {
			return err
		}
	}

	var errs []error
	if r.MilliCPU > 0 {
		errs = append(errs, t.setShares(group, cpuShares(r.MilliCPU)))
	}
	if r.Memory > 0 {
		errs = append(errs, t.write(memoryController, group, memoryFile, number(r.Memory)))
	}
	if r.Memory > 0 && t.unified {
		errs = append(errs, t.write("", group, "memory.min", number(r.Memory)))
	}
	if r.PIDs > 0 {
		errs = append(errs, t.write(pidsController, group, "pids.max", number(r.PIDs)))
	}
	return errors.Join(errs...)
}

// Join moves this process into the cgroup at a path below the cgroup filesystems, and creates the
// cgroup if needed. It implements kubeletCgroups.
func Join(group string) error {
	t, err := detect()
	if err != nil {
		return fmt.Errorf("find cgroup filesystems: %w", err)
	}
	if err := t.join(path.Join("/", group), os.Getpid()); err != nil {
		return fmt.Errorf("move into cgroup %s: %w", group, err)
	}
	return nil
}

// join moves a process into a cgroup. Under v1 it leaves out the hierarchies without controllers,
// by which systemd tracks its units.
func (t tree) join(group string, pid int) error {
	if !t.unified {
		t.dirs = maps.Clone(t.dirs)
		maps.DeleteFunc(t.dirs, func(controller, _ string) bool {
			return controller == "" || controller == "systemd" || strings.HasPrefix(controller, "name=")
		})
	}
	if err := t.createLeaf(group); err != nil {
		return err
	}
	var errs []error
	for _, mount := range t.mounts() {
		errs = append(errs, write(filepath.Join(mount, group), "cgroup.procs", strconv.Itoa(pid)))
	}
	return errors.Join(errs...)
}
