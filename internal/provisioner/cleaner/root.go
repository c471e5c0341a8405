package cleaner

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// isPermanent reports whether an extended attribute can be replaced but never removed.
func isPermanent(name string) bool {
	return name == "security.selinux" || name == "security.SMACK64" || strings.HasPrefix(name, "system.nfs4_")
}

// resetRoot removes the traces of the volume's last user, its tenant, from the root directory of an
// empty mount point: owner, mode, inode flags, ACLs, other extended attributes and timestamps. If want
// is nil, [neutralRoot] supplies the desired attributes. resetRoot fails unless the directory is
// empty and has the desired attributes afterwards.
func resetRoot(dir *os.File, want *diskprobe.RootAttributes) error {
	if err := checkEmpty(dir); err != nil {
		return err
	}
	filetree.Unprotect(dir)
	if err := removeAttributes(dir, want); err != nil {
		return err
	}

	got, err := diskprobe.ReadRoot(dir)
	if err != nil {
		return err
	}
	target := neutralRoot(got)
	if want != nil {
		target = *want
	}
	if got.Extended != nil {
		// What remains now are the permanent attributes and the desired attributes.
		recorded := target.Extended
		target.Extended = maps.Clone(got.Extended)
		maps.Copy(target.Extended, recorded)
	}

	if err := applyRoot(dir, got, &target); err != nil {
		return fmt.Errorf("reset its root directory: %w", err)
	}
	got, err = diskprobe.ReadRoot(dir)
	if err != nil {
		return err
	}
	if !reflect.DeepEqual(*got, target) {
		return errors.New("the attributes of its root directory cannot be reset; recreate the filesystem")
	}
	return nil
}

// checkEmpty fails if dir contains anything. An empty lost+found is removed, because a tenant can
// attach data to it; fsck recreates it.
func checkEmpty(dir *os.File) error {
	list, err := os.Open(fmt.Sprint("/proc/self/fd/", dir.Fd()))
	if err != nil {
		return err
	}
	defer list.Close()
	names, _ := list.Readdirnames(2) // the final check reports read errors
	if slices.Equal(names, []string{"lost+found"}) {
		if err := unix.Unlinkat(int(dir.Fd()), names[0], unix.AT_REMOVEDIR); err == nil {
			return nil
		}
	}
	if len(names) > 0 {
		return errors.New("it still contains files")
	}
	return nil
}

// neutralRoot returns the attributes for a volume that was already in use when it was first seen. The
// owner and the mode stay, as upstream leaves them: an operator may have set them for pods that do not run as
// root. The rest are those of a new filesystem.
func neutralRoot(got *diskprobe.RootAttributes) diskprobe.RootAttributes {
	const operatorFlags = 0x20000000 | 0x800000 | 0x4 // FS_PROJINHERIT_FL, FS_NOCOW_FL, FS_COMPR_FL
	return diskprobe.RootAttributes{UID: got.UID, GID: got.GID, Mode: got.Mode, Flags: got.Flags & operatorFlags, Project: got.Project}
}

// removeAttributes removes the extended attributes that want, which may be nil, does not have.
func removeAttributes(dir *os.File, want *diskprobe.RootAttributes) error {
	names, err := diskprobe.ListAttributes(dir)
	for _, name := range names {
		isDesired := want != nil && want.Extended[name] != nil
		if isPermanent(name) || isDesired {
			continue
		}
		if err := unix.Fremovexattr(int(dir.Fd()), name); err != nil && !errors.Is(err, unix.ENODATA) {
			return fmt.Errorf("remove extended attribute %q: %w", name, err)
		}
	}
	return err
}

// applyRoot changes only what differs, so that an unchanged directory needs no privileges. The
// attributes are independent of each other, so it attempts all of them and reports every failure.
func applyRoot(dir *os.File, got, want *diskprobe.RootAttributes) error {
	fd := int(dir.Fd())
	var errs []error
	if got.UID != want.UID || got.GID != want.GID {
		errs = append(errs, dir.Chown(int(want.UID), int(want.GID)))
	}
	if got.Mode != want.Mode {
		errs = append(errs, os.NewSyscallError("chmod", unix.Fchmod(fd, want.Mode)))
	}

	for name, value := range want.Extended {
		if old, ok := got.Extended[name]; !ok || !bytes.Equal(old, value) {
			errs = append(errs, os.NewSyscallError("setxattr", unix.Fsetxattr(fd, name, value, 0)))
		}
	}
	errs = append(errs, os.NewSyscallError("utimes", unix.Futimes(fd, nil)))
	if got.Project != want.Project {
		errs = append(errs, os.NewSyscallError("set project", diskprobe.SetProject(dir, want.Project)))
	}
	if got.Flags != want.Flags {
		flags, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS)
		if err == nil {
			err = unix.IoctlSetPointerInt(fd, unix.FS_IOC_SETFLAGS, int(flags&^diskprobe.InodeFlagMask|want.Flags))
		}
		errs = append(errs, os.NewSyscallError("set inode flags", err))
	}
	return errors.Join(errs...)
}
