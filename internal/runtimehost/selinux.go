package runtimehost

import (
	"io/fs"
	"log/slog"
	"strings"
)

// These files are relative to the host's root directory.
const (
	selinuxModeFile   = "sys/fs/selinux/enforce"                // 1 for enforcing, 0 for permissive
	selinuxPolicyFile = "usr/share/containers/selinux/contexts" // part of the policy module for containers
)

// confinesWithSELinux reports whether containers can run under SELinux on the host whose root
// directory is root. That takes the policy module for containers: without it, no container with a
// label would start.
func confinesWithSELinux(root fs.FS, log *slog.Logger) bool {
	if _, err := fs.Stat(root, selinuxModeFile); err != nil {
		return false
	}
	if _, err := fs.Stat(root, selinuxPolicyFile); err != nil {
		log.Warn("SELinux has no policy for containers, so they are unconfined and seLinuxOptions have no effect; install container-selinux and restart the node")
		return false
	}
	return true
}

// EnforcesSELinux reports whether SELinux confines the containers of the private containerd, and denies what their
// policy does not allow. root is the host's root directory.
func EnforcesSELinux(root fs.FS) bool {
	mode, _ := fs.ReadFile(root, selinuxModeFile) // The file is absent without SELinux.
	return strings.TrimSpace(string(mode)) == "1" && confinesWithSELinux(root, slog.New(slog.DiscardHandler))
}
