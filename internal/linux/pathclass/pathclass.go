// Package pathclass says what a path of the host is: the owner's data, the host's system, the node's own, or a
// device. Every guard, warning and report about a hostPath uses it, so that they agree.
//
// The functions are pure. They take an absolute path as it is written, and follow no symlink, because a manifest
// is classified before its paths exist, and a path may be on a server that hangs. A path that is not listed is
// data: an unnecessary guard costs less than a missing one.
package pathclass

import (
	"path"
	"slices"
	"strings"
)

// A Class is the meaning of a path.
type Class string

// The classes of paths.
const (
	// Data belongs to the owner's applications.
	Data Class = "data"
	// Variable is data that needs no backup: logs, caches and temporary files, and the directories that many
	// programs share for those. It has the other guards of data.
	Variable Class = "variable"
	// System belongs to the operating system or to a service of the host. Pods mount it to reach the host, often
	// without readOnly.
	System Class = "system"
	// Node is created and removed by the node itself.
	Node Class = "node"
	// Device is a device node, or a directory of device nodes. It comes and goes with its hardware.
	Device Class = "device"
)

// IsData reports whether an application may have data there, which must not be lost or have two writers.
func (c Class) IsData() bool { return c == Data || c == Variable }

// NeedsBackup reports whether a backup without the path is incomplete.
func (c Class) NeedsBackup() bool { return c == Data }

// A rule gives a class to some paths. A pattern that ends with a slash also matches everything below it.
type rule struct {
	class    Class
	patterns []string
}

// rules are in the order of precedence. The owner's data can be anywhere below /etc, /usr and /var/lib, as
// /etc/pihole, /usr/share/nginx/html and /var/lib/postgresql are, so those have only their known parts listed.
var rules = []rule{
	{Data, []string{"/run/media/"}}, // udisks mounts removable disks there
	{System, []string{"/dev/shm/", "/dev/mqueue/", "/dev/hugepages/"}},
	{Device, []string{"/dev/"}},
	{Node, []string{"/var/lib/kubelet/", "/var/log/pods/", "/var/log/containers/"}},
	{System, []string{
		"/", "/bin/", "/boot/", "/lib/", "/lib64/", "/proc/", "/run/", "/sbin/", "/sys/", "/opt/cni/", "/tmp/.X11-unix/",

		"/etc", "/etc/group", "/etc/hostname", "/etc/hosts", "/etc/localtime", "/etc/machine-id", "/etc/os-release",
		"/etc/passwd", "/etc/resolv.conf", "/etc/timezone", "/etc/ca-certificates/", "/etc/pki/", "/etc/ssl", "/etc/ssl/certs/",
		"/etc/cdi/", "/etc/cni/", "/etc/containerd/", "/etc/iscsi/", "/etc/kubernetes/", "/etc/lvm/", "/etc/modprobe.d/",
		"/etc/sysctl.d/", "/etc/systemd/", "/etc/udev/",

		"/usr", "/usr/bin/", "/usr/include/", "/usr/lib/", "/usr/lib64/", "/usr/libexec/", "/usr/sbin/", "/usr/src",
		"/usr/local", "/usr/local/bin/", "/usr/local/sbin/", "/usr/local/share/ca-certificates/",
		"/usr/share", "/usr/share/ca-certificates/", "/usr/share/fonts/", "/usr/share/zoneinfo/",

		"/var/lib/cni/", "/var/lib/containerd/", "/var/lib/dbus/machine-id", "/var/lib/docker/containers/",
		"/var/lib/rancher/k3s/agent/", "/var/log", "/var/log/journal/",
	}},
	{Variable, []string{
		"/tmp", "/var", "/var/cache/", "/var/lib", "/var/lib/docker", "/var/log/", "/var/tmp",
		// Log collectors store their positions in the logs there, and backups omit the logs.
		"/var/lib/filebeat-data/", "/var/lib/otelcol/", "/var/lib/vector/",
	}},
}

// Of returns the class of a path on any node. It takes the paths in a node's root directory for data; see [OnNode].
func Of(name string) Class {
	name = clean(name)
	if IsSocket(name) {
		return System
	}
	for _, r := range rules {
		if matches(name, r.patterns...) {
			return r.class
		}
	}
	return Data
}

// OnNode is [Of] for the node with a root directory, which may be "" if it is unknown. The volumes and the image
// archives in that directory are the owner's data, and so is what a pod writes below the manifest directory.
func OnNode(name, root string) Class {
	if root != "" && matches(path.Clean(name), root, root+"/containerd/", root+"/kubelet/", root+"/logs/", root+"/manifests") {
		return Node
	}
	return Of(name)
}

// sockets are the patterns of [path.Match] for well-known sockets whose names do not say what they are.
var sockets = []string{
	"/run/pcscd/pcscd.comm", "/run/postgresql/.s.PGSQL.*[0-9]", "/run/pulse/native", "/run/systemd/journal/dev-log",
	"/run/systemd/notify", "/run/systemd/private", "/run/usbmuxd", "/tmp/.X11-unix/X*",
	"/run/user/*/bus", "/run/user/*/pipewire-[0-9]", "/run/user/*/pulse/native", "/run/user/*/wayland-[0-9]",
	// Elsewhere, a directory may have such a name.
	"/run/*/socket", "/run/*/*_socket", "/run/*/*-sock", "/run/systemd/journal/socket",
}

// IsSocket reports whether a path has the name of a Unix socket. Manifests often mount a socket without its type.
func IsSocket(name string) bool {
	name = clean(name)
	if ext := path.Ext(name); ext == ".sock" || ext == ".socket" {
		return true
	}
	return !matches(name, "/run/media/") && slices.ContainsFunc(sockets, func(pattern string) bool {
		isMatch, _ := path.Match(pattern, name) // The patterns are valid.
		return isMatch
	})
}

// IsSpecialFile reports whether a path is that of a device or a socket. A directory in its place would keep the host
// from creating it.
func IsSpecialFile(name string) bool { return IsSocket(name) || Of(name) == Device }

// IsKernel reports whether a path is in one of the kernel's own trees.
func IsKernel(name string) bool { return matches(clean(name), "/dev/", "/proc/", "/sys/") }

// IsVolatile reports whether a path never survives a reboot.
func IsVolatile(name string) bool {
	return IsKernel(name) || (matches(clean(name), "/run/") && !Of(name).IsData())
}

// TempDir returns the directory for temporary files that contains a path, or "". Some hosts erase it at boot.
func TempDir(name string) string {
	for _, dir := range []string{"/tmp", "/var/tmp"} {
		if matches(clean(name), dir+"/") {
			return dir
		}
	}
	return ""
}

// IsEssential reports whether a directory may have the owner's data, but also has files without which the host
// cannot run. Its content must never be replaced as a whole.
func IsEssential(name string) bool {
	return matches(clean(name), "/", "/etc", "/usr", "/var", "/var/lib")
}

// clean returns the shortest form of a path. /var/run is a symlink to /run on every supported host.
func clean(name string) string {
	name = path.Clean(name)
	if matches(name, "/var/run/") {
		return strings.TrimPrefix(name, "/var")
	}
	return name
}

// matches reports whether a clean path matches one of the patterns of a [rule].
func matches(name string, patterns ...string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		tree, isTree := strings.CutSuffix(pattern, "/")
		if !isTree || tree == "" {
			return name == pattern
		}
		return name == tree || strings.HasPrefix(name, pattern)
	})
}
