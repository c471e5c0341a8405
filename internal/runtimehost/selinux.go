package runtimehost

import (
	"io/fs"
	"log/slog"
)

// confinesWithSELinux reports whether containers can run under SELinux on the host whose root
// directory is root. That takes the policy module for containers: without it, no container with a
// label would start.
func confinesWithSELinux(root fs.FS, log *slog.Logger) bool {
	if _, err := fs.Stat(root, "sys/fs/selinux/enforce"); err != nil {
		return false
	}
	if _, err := fs.Stat(root, "usr/share/containers/selinux/contexts"); err != nil {
		log.Warn("SELinux has no policy for containers, so they are unconfined and seLinuxOptions have no effect; install container-selinux and restart the node")
		return false
	}
	return true
}
