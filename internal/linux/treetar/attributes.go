package treetar

import (
	"archive/tar"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// xattrPrefix starts the PAX record of an extended attribute.
const xattrPrefix = "SCHILY.xattr."

// The extended attributes that hold POSIX ACLs.
const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

// A PAX key cannot contain "=". GNU tar escapes it in the same way.
func escapeXattr(name string) string {
	return strings.ReplaceAll(strings.ReplaceAll(name, "%", "%25"), "=", "%3D")
}

func unescapeXattr(key string) string {
	return strings.ReplaceAll(strings.ReplaceAll(key, "%3D", "="), "%25", "%")
}

// readXattrs returns the extended attributes of a file as PAX records.
func readXattrs(path string) (map[string]string, error) {
	names, err := readSized(func(buf []byte) (int, error) { return unix.Llistxattr(path, buf) })
	if errors.Is(err, unix.ENOTSUP) || err == nil && names == "" {
		return nil, nil
	}
	if err != nil {
		return nil, os.NewSyscallError("listxattr", err)
	}
	records := map[string]string{}
	for name := range strings.SplitSeq(strings.TrimSuffix(names, "\x00"), "\x00") {
		value, err := readSized(func(buf []byte) (int, error) { return unix.Lgetxattr(path, name, buf) })
		if err != nil {
			return nil, fmt.Errorf("read the extended attribute %s: %w", name, err)
		}
		records[xattrPrefix+escapeXattr(name)] = value
	}
	return records, nil
}

// readSized calls read first without a buffer, for the size, and then with one.
func readSized(read func(buf []byte) (int, error)) (string, error) {
	size, err := read(nil)
	if err != nil || size == 0 {
		return "", err
	}
	buf := make([]byte, size)
	if size, err = read(buf); err != nil {
		return "", err
	}
	return string(buf[:size]), nil
}

// setAttributes gives a file the metadata in h. The owner comes first, because a change of owner
// clears capabilities and the setuid bit.
func (n node) setAttributes(h *tar.Header) error {
	if err := unix.Fchownat(n.dirFD(), n.name, h.Uid, h.Gid, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return os.NewSyscallError("chown", err)
	}
	for key, value := range h.PAXRecords {
		name, ok := strings.CutPrefix(key, xattrPrefix)
		if !ok {
			continue
		}
		name = unescapeXattr(name)
		if err := unix.Lsetxattr(n.procPath(), name, []byte(value), 0); err != nil && !isHostSpecific(name) {
			return fmt.Errorf("set the extended attribute %s: %w", name, err)
		}
	}
	if h.Typeflag != tar.TypeSymlink {
		if err := unix.Fchmodat(n.dirFD(), n.name, uint32(h.Mode&0o7777), 0); err != nil {
			return os.NewSyscallError("chmod", err)
		}
	}
	modified, err := unix.TimeToTimespec(h.ModTime)
	if err == nil {
		err = unix.UtimesNanoAt(n.dirFD(), n.name, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, modified}, unix.AT_SYMLINK_NOFOLLOW)
	}
	return os.NewSyscallError("utimensat", err)
}

// isHostSpecific reports whether an extended attribute may be meaningless on another filesystem or
// host, and holds nothing that an application has stored.
func isHostSpecific(name string) bool {
	return name == "security.selinux" || strings.HasPrefix(name, "btrfs.") || strings.HasPrefix(name, "trusted.SGI_")
}

// removeACLs removes the ACLs that a directory has inherited, or would pass on to new files.
func (n node) removeACLs() error {
	for _, name := range []string{accessACL, defaultACL} {
		if err := unix.Lremovexattr(n.procPath(), name); err != nil && !errors.Is(err, unix.ENODATA) && !errors.Is(err, unix.ENOTSUP) {
			return os.NewSyscallError("removexattr", err)
		}
	}
	return nil
}
