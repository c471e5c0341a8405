package treetar

import (
	"archive/tar"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// The PAX records that store attributes.
const (
	// xattrPrefix starts the record of an extended attribute.
	xattrPrefix = "SCHILY.xattr."
	// base64XattrPrefix starts bsdtar's record of an extended attribute, whose value is in base64.
	base64XattrPrefix = "LIBARCHIVE.xattr."

	accessACLRecord  = "SCHILY.acl.access"
	defaultACLRecord = "SCHILY.acl.default"
	nfs4ACLRecord    = "SCHILY.acl.ace"
	flagsRecord      = "SCHILY.fflags"
	selinuxRecord    = "RHT.security.selinux"
)

const selinuxLabel = "security.selinux"

// The extended attributes that store POSIX ACLs.
const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

// escapeXattr escapes "=", which a PAX key cannot contain, in the same way as GNU tar.
func escapeXattr(name string) string {
	return strings.ReplaceAll(strings.ReplaceAll(name, "%", "%25"), "=", "%3D")
}

// unescapeXattr also decodes the keys of bsdtar, which escapes more characters.
func unescapeXattr(key string) string {
	name, err := url.PathUnescape(key)
	if err != nil {
		return key // Some programs do not escape at all.
	}
	return name
}

// readXattrs returns the extended attributes of a file as PAX records.
func readXattrs(path string) (map[string]string, error) {
	names, err := readSized(func(buf []byte) (int, error) { return unix.Llistxattr(path, buf) })
	if errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	if err != nil {
		return nil, os.NewSyscallError("listxattr", err)
	}
	if names == "" {
		return nil, nil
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
	size, err = read(buf)
	if err != nil {
		return "", err
	}
	return string(buf[:size]), nil
}

// setAttributes gives a file as much of the metadata in h as its filesystem accepts.
func (n node) setAttributes(h *tar.Header) error {
	_, err := n.restore(h, accounts{})
	return err
}

// restore gives a file the metadata in h. It returns the attributes that were invalid, or that the
// filesystem rejected. Any other failure, such as a lack of space, is an error.
func (n node) restore(h *tar.Header, names accounts) (losses, error) {
	r := restorer{node: n, header: h, names: names, lost: losses{}}
	r.readRecords()
	// A change of owner clears capabilities and the setuid bit, and a change of mode overwrites the
	// mask of an ACL. That determines the order.
	for _, step := range []func() error{r.setOwner, r.setXattrs, r.setModeAndACLs, r.setTime} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	return r.lost, nil
}

// A restorer sets the attributes of one file.
type restorer struct {
	node
	header *tar.Header
	names  accounts
	xattrs map[string]string // by name
	lost   losses
}

// readRecords collects the extended attributes, and notes the records that Linux has no use for.
func (r *restorer) readRecords() {
	r.xattrs = map[string]string{}
	for key, value := range r.header.PAXRecords {
		if name, ok := strings.CutPrefix(key, xattrPrefix); ok {
			r.xattrs[unescapeXattr(name)] = value
		}
		// bsdtar writes both records by default, with the same content.
		if name, ok := strings.CutPrefix(key, base64XattrPrefix); ok {
			decoded, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(value, "="))
			if err != nil {
				r.lost.add(kindXattr, fmt.Errorf("%.100q: %w", name, err))
				continue
			}
			r.xattrs[unescapeXattr(name)] = string(decoded)
		}
	}

	if label := r.header.PAXRecords[selinuxRecord]; label != "" {
		r.xattrs[selinuxLabel] = label
	}
	if r.header.PAXRecords[nfs4ACLRecord] != "" {
		r.lost.add(kindACL, errors.New("NFSv4 ACLs are not supported"))
	}
	if flags := r.header.PAXRecords[flagsRecord]; flags != "" {
		r.lost.add(kindFlags, fmt.Errorf("%.100q: flags are not supported", flags))
	}
}

func (r *restorer) setOwner() error {
	err := unix.Fchownat(r.dirFD(), r.name, r.header.Uid, r.header.Gid, unix.AT_SYMLINK_NOFOLLOW)
	return r.tolerate(kindOwner, os.NewSyscallError("chown", err))
}

func (r *restorer) setXattrs() error {
	for _, name := range slices.Sorted(maps.Keys(r.xattrs)) {
		if name == accessACL || name == defaultACL {
			continue // setModeAndACLs sets these.
		}
		if err := r.setXattr(kindXattr, name, []byte(r.xattrs[name])); err != nil {
			return err
		}
	}
	return nil
}

func (r *restorer) setXattr(kind attributeKind, name string, value []byte) error {
	err := unix.Lsetxattr(r.procPath(), name, value, 0)
	if err == nil || isHostSpecific(name) {
		return nil
	}
	if errors.Is(err, unix.ENOSPC) && r.attributesAreTooLarge() {
		err = unix.E2BIG
	}
	return r.tolerate(kind, fmt.Errorf("set %.100q: %w", name, err))
}

// attributesAreTooLarge distinguishes two meanings of ENOSPC: ext4 and btrfs also return it for
// extended attributes that do not fit into one block.
func (r *restorer) attributesAreTooLarge() bool {
	const (
		alwaysFits = 512       // bytes of attributes; the smallest block has 1 KiB
		ampleSpace = 256 << 10 // bytes; several times the largest attribute
	)
	size := 0
	for key, value := range r.header.PAXRecords {
		size += len(key) + len(value)
	}
	var disk unix.Statfs_t
	if err := unix.Fstatfs(r.dirFD(), &disk); err != nil {
		return false
	}
	hasBlocks := disk.Bavail*uint64(disk.Bsize) >= ampleSpace
	hasInodes := disk.Files == 0 || disk.Ffree > 0
	return size > alwaysFits && hasBlocks && hasInodes
}

func (r *restorer) setModeAndACLs() error {
	if r.header.Typeflag == tar.TypeSymlink {
		return nil
	}
	mode := uint32(r.header.Mode & 0o7777)
	isDir := r.header.Typeflag == tar.TypeDir
	if r.lost[kindOwner] != nil && !isDir {
		// The owner could not be set, so with these bits the file would run as the user who extracted it.
		mode &^= unix.S_ISUID | unix.S_ISGID
	}

	// The group bits of a file with an ACL are its mask. If the ACL is lost, they apply to the owning
	// group. So they start as that group's permissions, and become the mask when the ACL is set.
	access, hasAccess := r.acl(accessACL, accessACLRecord)
	if hasAccess {
		mode &^= unix.S_IRWXG
		mode |= uint32(access.owningGroupPermissions()) << 3
	}

	err := unix.Fchmodat(r.dirFD(), r.name, mode, 0)
	if err := r.tolerate(kindMode, os.NewSyscallError("chmod", err)); err != nil {
		return err
	}

	// An access ACL without a mask says no more than the mode.
	if access.has(tagMask) {
		if err := r.setXattr(kindACL, accessACL, access.encode()); err != nil {
			return err
		}
	}
	if !isDir {
		return nil
	}
	if inherited, _ := r.acl(defaultACL, defaultACLRecord); len(inherited) > 0 {
		return r.setXattr(kindACL, defaultACL, inherited.encode())
	}
	return nil
}

// acl returns an ACL of the header. It prefers the extended attribute, which has IDs, to the record
// in text form. An invalid ACL is recorded as a loss, and returned as present but empty.
func (r *restorer) acl(xattr, record string) (acl posixACL, present bool) {
	var unknown []string
	var err error
	switch text := r.header.PAXRecords[record]; {
	case r.xattrs[xattr] != "":
		acl, err = decodeACL([]byte(r.xattrs[xattr]))
	case text != "":
		acl, unknown, err = parseACL(text, r.names.lookup)
	default:
		return nil, false
	}
	if err != nil {
		r.lost.add(kindACL, fmt.Errorf("it is invalid: %w", err))
		return nil, true
	}

	if len(unknown) > 0 {
		r.lost.add(kindACLEntry, fmt.Errorf("%w %.100q (GNU tar stores IDs with --xattrs)", errUnknownName, unknown[0]))
	}
	return acl, true
}

func (r *restorer) setTime() error {
	modified, err := unix.TimeToTimespec(r.header.ModTime)
	if err == nil {
		err = unix.UtimesNanoAt(r.dirFD(), r.name, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, modified}, unix.AT_SYMLINK_NOFOLLOW)
	}
	return r.tolerate(kindTime, os.NewSyscallError("utimensat", err))
}

// tolerate records an error as a loss if it means that the filesystem rejects the attribute. It
// returns any other error.
func (r *restorer) tolerate(kind attributeKind, err error) error {
	errno, _ := errors.AsType[unix.Errno](err)
	rejections := []unix.Errno{unix.ENOTSUP, unix.ENOSYS, unix.EPERM, unix.EACCES, unix.EINVAL, unix.E2BIG, unix.ERANGE, unix.EOVERFLOW}
	if !slices.Contains(rejections, errno) {
		return err
	}
	r.lost.add(kind, err)
	return nil
}

// isHostSpecific reports whether an extended attribute may be meaningless on another filesystem or
// host, and contains nothing that an application has stored.
func isHostSpecific(name string) bool {
	return name == selinuxLabel || strings.HasPrefix(name, "btrfs.") || strings.HasPrefix(name, "trusted.SGI_")
}

// removeACLs removes the ACLs that a directory has inherited, or would pass on to new files.
func (n node) removeACLs() error {
	for _, name := range []string{accessACL, defaultACL} {
		// A filesystem may reject even the removal of an ACL that does not exist.
		_, err := unix.Lgetxattr(n.procPath(), name, nil)
		if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
			continue
		}
		if err := unix.Lremovexattr(n.procPath(), name); err != nil {
			return os.NewSyscallError("removexattr", err)
		}
	}
	return nil
}
