package shutdownunit

import (
	"slices"
	"strings"
	"testing"

	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/sys/mountinfo"
)

func TestEnclosingUnit(t *testing.T) {
	for _, c := range []struct{ name, cgroups, want string }{
		{"a service", "0::/system.slice/holdfast.service\n", "holdfast.service"},
		{"a login session", "0::/user.slice/user-1000.slice/session-3.scope\n", "session-3.scope"},
		{"a desktop's terminal", "0::/user.slice/user-1000.slice/user@1000.service/app.slice/vte-spawn-1.scope\n", "user@1000.service"},
		{"cgroup v1", "4:memory:/other.service\n1:name=systemd:/system.slice/ssh.service\n", "ssh.service"},
		{"no unit", "0::/\n", ""},
	} {
		if got := enclosingUnit(c.cgroups); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestMountUnits(t *testing.T) {
	for _, c := range []struct {
		name, point, root, fsType string
		want                      []string
	}{
		{"a disk", "/mnt/usb-1", "/", "ext4", []string{`mnt-usb\x2d1.mount`}},
		{"FUSE", "/mnt/pool", "/", "fuse.mergerfs", []string{"mnt-pool.mount"}},
		{"a subvolume", "/srv", "/@srv", "btrfs", []string{"srv.mount"}},
		{"an automount point", "/nas", "/", "autofs", []string{"nas.automount", "nas.mount"}},
		{"the node's own disk", "/var/lib/node", "/", "xfs", []string{"var-lib-node.mount"}},
		{"a pod's volume", "/var/lib/node/kubelet/pods/1/volumes/a", "/", "nfs4", nil},
		{"a disk for logs", "/var/log", "/", "ext4", []string{"var-log.mount"}},
		{"a bind mount", "/var/log/pods", "/var/lib/node/logs", "ext4", nil},
		{"another runtime's container", "/var/lib/docker/overlay2/1/merged", "/", "overlay", nil},
		{"the kernel's files", "/sys/fs/cgroup", "/", "cgroup2", nil},
	} {
		got := mountUnits([]*mountinfo.Info{{Mountpoint: c.point, Root: c.root, FSType: c.fsType}}, "/var/lib/node")
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.name, diff)
		}
	}
}

func TestDependencies(t *testing.T) {
	for _, c := range []struct {
		name, unit, state, job string
		want                   bool
	}{
		{"running", "rclone.service", "active", "", true},
		{"about to restart", "rclone.service", "activating", "", true},
		{"waiting for its turn at boot", "rclone.service", "inactive", "start", true},
		{"stopped", "rclone.service", "inactive", "", false},
		{"about to stop", "rclone.service", "active", "stop", false},
		{"another node's service", "pods-b.service", "active", "", false},
		{"a link", "pods-a-keeps-rclone.service", "active", "", false},
		{"ordered after the service", "client.service", "active", "", false},
	} {
		host := hostState{units: []systemd.UnitStatus{{Name: c.unit, ActiveState: c.state, JobType: c.job}}}
		if got := slices.Contains(host.dependencies("pods-a.service", []string{"client.service"}), dependency{name: c.unit}); got != c.want {
			t.Errorf("%s: is a dependency: got %t, want %t", c.name, got, c.want)
		}
	}
}

func TestLinksOfStoppedUnits(t *testing.T) {
	u := Unit{Name: "pods-a.service"}
	for _, c := range []struct {
		name    string
		stopped dependency
		stays   bool
	}{
		{"an ordinary service", dependency{name: "backup.service"}, true},
		{"a transient service", dependency{name: "backup.service", transient: true}, false},
		{"an instance", dependency{name: "sshd@17.service"}, false},
		{"a mount", dependency{name: "mnt.mount"}, false},
		{"the longest name", dependency{name: strings.Repeat("x", 247) + ".service"}, false},
	} {
		link, _ := u.link(c.stopped)
		if _, obsolete := u.planLinks(nil, nil, []string{link}, nil); (len(obsolete) == 0) != c.stays {
			t.Errorf("%s: got the obsolete links %q, want the link to stay: %t", c.name, obsolete, c.stays)
		}
	}
}
