package diskprobe

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ErrTooManyAttributes is returned for a directory with more extended attributes than Linux can
// list (see BUGS in listxattr(2)) or than a record can store.
var ErrTooManyAttributes = errors.New("its root directory has more than 64 KiB of extended attributes, which can only be removed by recreating the filesystem")

// maxAttributeBytes is XATTR_LIST_MAX and XATTR_SIZE_MAX.
const maxAttributeBytes = 64 << 10

// InodeFlagMask selects the flags of ioctl_iflags(2) that a user can set on a directory. The
// others describe the on-disk layout, which changes as a directory grows.
const InodeFlagMask = 0x6283ccff

// RootAttributes are the metadata of a mount point's root directory. A tenant can change them, and
// they survive the removal of all files.
type RootAttributes struct {
	UID     uint32 `json:"uid"`
	GID     uint32 `json:"gid"`
	Mode    uint32 `json:"mode"`              // permission, setuid, setgid and sticky bits
	Flags   uint32 `json:"flags,omitempty"`   // within InodeFlagMask
	Project uint32 `json:"project,omitempty"` // quota project ID
	// Extended are the extended attributes, including ACLs, by name. The map is nil if it is empty.
	Extended map[string][]byte `json:"extended,omitempty"`
}

// ReadRoot returns the attributes of an open directory.
func ReadRoot(dir *os.File) (*RootAttributes, error) {
	var stat unix.Stat_t
	if err := unix.Fstat(int(dir.Fd()), &stat); err != nil {
		return nil, err
	}
	flags, _ := unix.IoctlGetUint32(int(dir.Fd()), unix.FS_IOC_GETFLAGS) // not every filesystem has them
	var fsx fsxattr
	_ = fsx.ioctl(dir, getFSXAttr) // Not every filesystem has projects.
	root := &RootAttributes{
		UID:     stat.Uid,
		GID:     stat.Gid,
		Mode:    stat.Mode & 0o7777,
		Flags:   flags & InodeFlagMask,
		Project: fsx.project,
	}

	names, err := ListAttributes(dir)
	if err != nil || len(names) == 0 {
		return root, err
	}
	root.Extended = map[string][]byte{}
	buf := make([]byte, maxAttributeBytes)
	total := 0
	for _, name := range names {
		n, err := unix.Fgetxattr(int(dir.Fd()), name, buf)
		if err != nil {
			return nil, fmt.Errorf("read extended attribute %q: %w", name, err)
		}
		total += n
		if total > maxAttributeBytes {
			return nil, ErrTooManyAttributes
		}
		root.Extended[name] = append([]byte{}, buf[:n]...)
	}
	return root, nil
}

// ListAttributes returns the names of the extended attributes of an open directory.
func ListAttributes(dir *os.File) ([]string, error) {
	size, err := unix.Flistxattr(int(dir.Fd()), nil)
	list := make([]byte, max(0, min(size, maxAttributeBytes)))
	if err == nil && size > 0 {
		size, err = unix.Flistxattr(int(dir.Fd()), list)
	}
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		return nil, nil
	case errors.Is(err, unix.E2BIG):
		return nil, ErrTooManyAttributes
	case err != nil:
		return nil, fmt.Errorf("list extended attributes: %w", err)
	}

	var names []string
	for name := range strings.SplitSeq(string(list[:size]), "\x00") {
		if name != "" && !strings.HasPrefix(name, "trusted.SGI_ACL_") { // XFS lists ACLs twice
			names = append(names, name)
		}
	}
	return names, nil
}

// SetProject sets the quota project ID of an open directory.
func SetProject(dir *os.File, project uint32) error {
	var fsx fsxattr
	if err := fsx.ioctl(dir, getFSXAttr); err != nil {
		return err
	}
	fsx.project = project
	return fsx.ioctl(dir, setFSXAttr)
}

// fsxattr is the argument of FS_IOC_FSGETXATTR and FS_IOC_FSSETXATTR.
type fsxattr struct {
	_       [3]uint32
	project uint32
	_       [3]uint32
}

const getFSXAttr, setFSXAttr = 0x801c581f, 0x401c5820

func (x *fsxattr) ioctl(file *os.File, request uintptr) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, file.Fd(), request, uintptr(unsafe.Pointer(x))); errno != 0 {
		return errno
	}
	return nil
}
