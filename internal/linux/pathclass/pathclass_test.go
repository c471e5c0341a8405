package pathclass

import (
	"strings"
	"testing"
)

func TestOnNode(t *testing.T) {
	for want, paths := range map[Class]string{
		Data: `/srv/db /home/me /mnt/disk /opt/app /library /devices /running /etc/pihole /etc/ssl/private /etc/docker/app
			/usr/local/pgsql/data /usr/local/etc/app /usr/share/nginx/html /usr/src/app /var/www /var/lib/postgresql
			/var/lib/kubelet-data /var/lib/docker/volumes/db /var/lib/rancher/k3s/storage /run/media/me/disk /var/run/media/disk
			/tmp/app /var/log/../lib/mysql /node/volumes/db /node/images /node2/kubelet`,
		Variable: `/tmp /var /var/lib/ /var/tmp /var/cache/app /var/log/app /var/lib/docker /var/lib/vector`,
		System: `/ /etc/ /etc/localtime /etc/containerd/certs.d /etc/cni/net.d /lib/modules /usr /usr/lib/os-release /opt/cni/bin
			/proc /sys/fs/cgroup /run /run/dbus /var/run /var/run/docker.sock /srv/api.sock /dev/shm /dev/shm/app /var/log
			/var/log/journal /var/lib/docker/containers`,
		Node:   `/var/lib/kubelet /var/lib/kubelet/device-plugins/ /var/log/pods /node /node/kubelet/plugins /node/logs/pods`,
		Device: `/dev /dev/ttyUSB0 /dev/dri /dev/bus/usb /dev/serial/by-id/stick //dev//net/tun`,
	} {
		for name := range strings.FieldsSeq(paths) {
			if got := OnNode(name, "/node"); got != want {
				t.Errorf("%s: got %s, want %s", name, got, want)
			}
		}
	}
}

func TestIsSocket(t *testing.T) {
	for want, paths := range map[bool]string{
		true: `/var/run/docker.sock /srv/app/api.socket /var/run/dbus/system_bus_socket /run/avahi-daemon/socket /run/libvirt/libvirt-sock
			/run/user/1000/pulse/native /run/user/1000/wayland-0 /tmp/.X11-unix/X0 /var/run/postgresql/.s.PGSQL.5432`,
		false: `/run/dbus /run/app /run/app/sockets /srv/app/socket /srv/socks /run/media/socket /tmp/.X11-unix /run/user/1000/pulse`,
	} {
		for name := range strings.FieldsSeq(paths) {
			if got := IsSocket(name); got != want {
				t.Errorf("%s: got %t, want %t", name, got, want)
			}
		}
	}
}

func TestUnknownRootDirectory(t *testing.T) {
	if got := OnNode("/logs/app", ""); got != Data {
		t.Errorf("got %s, want %s", got, Data)
	}
}

func TestIsVolatile(t *testing.T) {
	for name, want := range map[string]bool{
		"/dev/shm/app": true, "/proc": true, "/sys/fs": true, "/run/app": true, "/var/run/app": true,
		"/run/media/disk": false, "/var/log": false, "/tmp/app": false, "/system": false,
	} {
		if got := IsVolatile(name); got != want {
			t.Errorf("%s: got %t, want %t", name, got, want)
		}
	}
}
