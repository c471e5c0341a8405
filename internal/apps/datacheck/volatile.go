package datacheck

import (
	"context"
	"errors"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
)

// What ran before a reboot must run after it, so the files that a reboot erases must not count as moved data. A stop
// does not record a host directory on a memory filesystem. It records one in /tmp or /var/tmp, whatever filesystem
// those have, but only until the next boot.

// BootID returns the ID of the host's present boot, or "" if that is unknown.
func BootID() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it, reboots go unnoticed
	return strings.TrimSpace(string(id))
}

// IsTemporary reports whether a reboot may erase a result of [Stop.DataOf].
func IsTemporary(l poddata.Location) bool { return tempDirOf(l) != "" }

// tempDirOf returns the host's directory for temporary files that contains a location, or "".
func tempDirOf(l poddata.Location) string {
	if name, isOnHost := l.HostPath(); isOnHost {
		return pathclass.TempDir(name)
	}
	return ""
}

// isInMemory reports whether a hostPath is on a memory filesystem, other than as a plain part of /tmp or /var/tmp.
func (c *Checker) isInMemory(ctx context.Context, l poddata.Location) bool {
	name, isOnHost := l.HostPath()
	if !isOnHost {
		return false
	}
	found, err := fscall.Do(ctx, &c.dirReads, name, dirTimeout, func() (bool, error) {
		var own, temp unix.Stat_t
		existing := name
		for errors.Is(unix.Stat(existing, &own), unix.ENOENT) && existing != path.Dir(existing) {
			existing = path.Dir(existing)
		}
		if dir := tempDirOf(l); dir != "" && unix.Stat(dir, &temp) == nil && temp.Dev == own.Dev {
			return false, nil
		}
		var stat unix.Statfs_t
		return unix.Statfs(existing, &stat) == nil && slices.Contains([]uint32{unix.TMPFS_MAGIC, unix.RAMFS_MAGIC}, uint32(stat.Type)), nil
	})
	return err == nil && found
}
