package shutdownunit

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/coreos/go-systemd/v22/unit"
	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
)

// maxUnitName is systemd's limit on the length of a unit's name.
const maxUnitName = 255

// transientDir has a file for each transient unit. See systemd.unit(5).
const transientDir = "/run/systemd/transient"

// A dependency is a unit that must outlast the command.
type dependency struct {
	name string
	// transient means that the unit was created at run time, for example by systemd-run. systemd keeps a stopped unit
	// for as long as another unit names it, and rejects a new transient unit of that name meanwhile. So only a link
	// may name it.
	transient bool
}

// bootTarget is the target that wants an owner's services. It is ordered after each of them.
const bootTarget = "multi-user.target"

// needsLink reports whether the service itself must not be ordered after the unit. The service cannot lose an order
// again, but a link can be removed when an owner enables a unit that would close a cycle through bootTarget.
func (d dependency) needsLink() bool { return d.transient || d.name == bootTarget }

// A hostState is what one sync has observed.
type hostState struct {
	units  []systemd.UnitStatus // the services and login sessions, in any state
	mounts []string             // the units of mounts
	caller string               // the unit that contains this process, if any
	// transient has the names of the transient units.
	transient map[string]bool
}

func observe(ctx context.Context, conn *systemd.Conn, ownDir string) (hostState, error) {
	// A transient unit may begin or end at any moment, so their names are read before and after the lists.
	transient := map[string]bool{}
	if err := addTransient(transient); err != nil {
		return hostState{}, err
	}
	// What a user has started by hand stays in the login session: a node's containerd, or the daemon of a FUSE mount.
	units, err := listUnits(ctx, conn, "*.service", "session-*.scope")
	if err != nil {
		return hostState{}, err
	}
	table, err := diskprobe.Mounts()
	if err != nil {
		return hostState{}, err
	}
	if err := addTransient(transient); err != nil {
		return hostState{}, err
	}
	return hostState{units: units, mounts: mountUnits(table, ownDir), caller: ownUnit(), transient: transient}, nil
}

// addTransient adds the names of the transient units to a set.
func addTransient(names map[string]bool) error {
	files, err := os.ReadDir(transientDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("list the transient units: %w", err)
	}
	for _, file := range files {
		names[file.Name()] = true
	}
	return nil
}

// orderedAfter returns the units that are ordered after the service, directly or through other units. direct has
// those of the first kind.
func (u Unit) orderedAfter(ctx context.Context, conn *systemd.Conn, direct []string) (all []string, _ error) {
	for queue := slices.Clone(direct); len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		isOwn := name == u.Name || strings.HasPrefix(name, auxiliaryPrefix(u.Name))
		if isOwn || name == "shutdown.target" || slices.Contains(all, name) { // nothing that runs follows shutdown.target
			continue
		}
		all = append(all, name)
		property, err := conn.GetUnitPropertyContext(ctx, name, "Before")
		if err != nil {
			return nil, fmt.Errorf("inspect %s: %w", name, err)
		}
		next, _ := property.Value.Value().([]string)
		queue = append(queue, next...)
	}
	return all, nil
}

// dependencies returns the units that must outlast the service with the given name. stopsFirst has the units that are
// ordered after that service. They are left out, as are other nodes' services, because systemd breaks a cycle
// by skipping one of its units.
func (h hostState) dependencies(service string, stopsFirst []string) []dependency {
	// A target stops before its services and mounts. These cover what starts at boot while no caller is running.
	targets := []string{bootTarget, "network.target", "network-online.target", "nss-lookup.target", "local-fs.target", "remote-fs.target"}
	names := slices.Concat(targets, h.mounts)
	if h.caller != "" {
		names = append(names, h.caller)
	}
	for _, u := range h.units {
		if runsOrStarts(u) {
			names = append(names, u.Name)
		}
	}
	slices.Sort(names)

	family := service[:strings.LastIndex(service, "-")+1]
	var all []dependency
	for _, name := range slices.Compact(names) {
		if !strings.HasPrefix(name, family) && !slices.Contains(stopsFirst, name) {
			all = append(all, dependency{name: name, transient: h.transient[name]})
		}
	}
	return all
}

func runsOrStarts(u systemd.UnitStatus) bool {
	if u.JobType != "" {
		return u.JobType != "stop"
	}
	return !slices.Contains([]string{"inactive", "failed", "deactivating"}, u.ActiveState)
}

// ownUnit returns the service or scope that contains this process, or "" if that is unknown.
func ownUnit() string {
	cgroups, _ := os.ReadFile("/proc/self/cgroup") // A process without cgroups is in no unit.
	return enclosingUnit(string(cgroups))
}

// enclosingUnit returns the service or scope of the system's manager that contains a process, given its
// /proc/PID/cgroup. The units below the first belong to another manager, such as a user's.
func enclosingUnit(cgroups string) string {
	for line := range strings.Lines(cgroups) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(fields) < 3 || (fields[1] != "" && fields[1] != "name=systemd") {
			continue
		}
		for name := range strings.SplitSeq(fields[2], "/") {
			if ext := path.Ext(name); ext == ".service" || ext == ".scope" {
				return name
			}
		}
	}
	return ""
}

// mountUnits returns the units of the filesystems that may hold data. They are named one by one, because a mount with
// the option nofail belongs to no target. The mounts below ownDir, and bind mounts, come and go with the pods.
func mountUnits(table []*mountinfo.Info, ownDir string) []string {
	var units []string
	for _, m := range table {
		isOfNode := fspath.Below(m.Mountpoint, ownDir) || pathclass.Of(path.Dir(m.Mountpoint)) == pathclass.Node
		isBindMount := m.Root != "/" && m.FSType != "btrfs" // A subvolume looks like a bind mount.
		isVirtual := slices.Contains([]string{"tmpfs", "overlay", "nsfs"}, m.FSType)
		if isBindMount || isVirtual || isOfNode || pathclass.IsKernel(m.Mountpoint) {
			continue
		}
		name := unit.UnitNamePathEscape(m.Mountpoint)
		if len(name+".automount") > maxUnitName {
			continue
		}
		units = append(units, name+".mount")
		if m.FSType == "autofs" {
			units = append(units, name+".automount")
		}
	}
	slices.Sort(units)
	return slices.Compact(units)
}
