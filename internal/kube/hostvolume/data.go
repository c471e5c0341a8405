package hostvolume

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// IsData reports whether a hostPath volume may hold the data of an application. Sockets, devices and the
// host's system files do not, although manifests often mount them without readOnly.
func IsData(source *corev1.HostPathVolumeSource) bool {
	name := path.Clean(source.Path)
	if strings.HasPrefix(name, "/run/media/") {
		return true // udisks mounts removable disks there
	}
	isSocket := path.Ext(name) == ".sock" || path.Ext(name) == ".socket"
	return isPersistent(source) && !isSocket && !isSystemPath(name)
}

// isSystemPath reports whether a clean path belongs to the operating system. Other paths in /etc, such as
// /etc/pihole, belong to applications.
func isSystemPath(name string) bool {
	switch name {
	case "/", "/etc", "/usr", "/lib", "/var/log", "/var/lib/dbus/machine-id",
		"/etc/localtime", "/etc/timezone", "/etc/machine-id", "/etc/os-release",
		"/etc/hostname", "/etc/hosts", "/etc/resolv.conf", "/etc/passwd", "/etc/group":
		return true
	}
	trees := []string{
		"/boot/", "/bin/", "/sbin/", "/usr/bin/", "/usr/sbin/", "/lib/modules/", "/usr/lib/modules/", "/lib/firmware/",
		"/etc/ssl/certs/", "/etc/pki/", "/etc/ca-certificates/", "/usr/share/ca-certificates/", "/usr/share/zoneinfo/",
		"/usr/share/fonts/", "/var/log/pods/", "/var/log/containers/", "/var/log/journal/", "/tmp/.X11-unix/",
	}
	return slices.ContainsFunc(trees, func(tree string) bool { return strings.HasPrefix(name+"/", tree) })
}
