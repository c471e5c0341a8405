package shutdownunit

import (
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/coreos/go-systemd/v22/unit"
	"github.com/moby/sys/mountinfo"
)

// maxUnitName is systemd's limit on the length of a unit's name.
const maxUnitName = 255

// dependencies returns the units that must outlast the command, given those of the mounts.
func dependencies(ctx context.Context, conn *systemd.Conn, mounts []string) ([]string, error) {
	// A target stops before its services and mounts. The first covers every service that starts at boot, and the
	// others matter if the shutdown interrupts the boot.
	targets := []string{"multi-user.target", "network.target", "network-online.target", "nss-lookup.target", "local-fs.target", "remote-fs.target"}
	units := slices.Concat(targets, mounts)

	// What a user has started by hand stays in the login session: a node's containerd, or the daemon of a FUSE mount.
	sessions, err := conn.ListUnitsByPatternsContext(ctx, []string{"active"}, []string{"session-*.scope", "user@*.service"})
	if err != nil {
		return nil, fmt.Errorf("list the login sessions: %w", err)
	}
	for _, session := range sessions {
		units = append(units, session.Name)
	}

	cgroups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}
	if own := enclosingUnit(string(cgroups)); own != "" {
		units = append(units, own)
	}
	slices.Sort(units)
	return slices.Compact(units), nil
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
		isBelow := func(dir string) bool { return strings.HasPrefix(m.Mountpoint, dir+"/") }
		isBindMount := m.Root != "/" && m.FSType != "btrfs" // A subvolume looks like a bind mount.
		isVirtual := slices.Contains([]string{"tmpfs", "overlay", "nsfs"}, m.FSType)
		if isBindMount || isVirtual || slices.ContainsFunc([]string{ownDir, "/dev", "/proc", "/sys", "/var/lib/kubelet"}, isBelow) {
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
