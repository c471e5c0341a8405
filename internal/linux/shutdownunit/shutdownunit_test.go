package shutdownunit

import (
	"testing"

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
