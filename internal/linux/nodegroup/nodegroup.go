// Package nodegroup lets the firewall tell the connections of a node from those of the host's other programs.
//
// The node's processes have a supplementary group, which the kernel records with each socket. Children inherit
// the group, so it covers containerd, Helm, git and restic without their help. Unlike a primary group, it does not
// become the owner of new files, and unlike a cgroup, it belongs to no service manager. Containers do not inherit
// it, because their runtime sets all of their groups.
package nodegroup

import (
	"fmt"
	"os"
	"slices"
	"syscall"
)

// GID is the group. It needs no entry in /etc/group, and grants nothing. It lies in a range that neither
// distributions nor systemd assign, and within the 65,536 IDs of a container's user namespace.
// The script holdfast-guard repeats the number.
const GID = 65527

// Join adds the group to all threads of this process. It needs CAP_SETGID.
func Join() error {
	groups, err := os.Getgroups()
	if err == nil && !slices.Contains(groups, GID) {
		err = syscall.Setgroups(append(groups, GID))
	}
	if err != nil {
		return fmt.Errorf("join the group %d: %w", GID, err)
	}
	return nil
}

// IsMember reports whether this process has the group.
func IsMember() bool {
	groups, _ := os.Getgroups() // An error yields no groups.
	return slices.Contains(groups, GID)
}
