package restic

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// A view shows restic the host's files, and one more mount at a path that the host does not have. restic
// records the path at which it finds files, which must not depend on where they are stored.
type view struct {
	// mount is the additional mount, which is attached nowhere yet. restic can follow no link and open no device in it.
	mount *os.File
	// at is the absolute path at which restic sees the mount.
	at string
	// cwd is restic's working directory. It is the path at, or an ancestor of that path.
	cwd string
}

// enter builds the view in a mount namespace of the calling thread, and makes it the root directory of cmd.
func (v *view) enter(cmd *exec.Cmd) error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return os.NewSyscallError("unshare", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return os.NewSyscallError("mount", err)
	}

	// Any directory that restic does not need can serve as the mount point.
	const root = "/sys/kernel"
	if err := unix.Mount(diskprobe.ReaderRoot, root, "tmpfs", 0, "mode=755"); err != nil {
		return os.NewSyscallError("mount", err)
	}
	// The mount is unbindable, because otherwise the mirror of its parent directory would contain it.
	if err := unix.Mount("", root, "", unix.MS_UNBINDABLE, ""); err != nil {
		return os.NewSyscallError("mount", err)
	}

	if err := os.MkdirAll(root+v.at, 0o755); err != nil {
		return err
	}
	if err := v.mirror("/", root); err != nil {
		return err
	}
	if err := unix.MoveMount(int(v.mount.Fd()), "", unix.AT_FDCWD, root+v.at, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return os.NewSyscallError("move_mount", err)
	}
	// restic is root, and a pod may have just put a link in the place of a directory, or a device in the place of a
	// file. mount(2) has these flags since Linux 5.10, whereas mount_setattr(2) would need 5.14.
	const restricted = unix.MS_RDONLY | unix.MS_NOSYMFOLLOW | unix.MS_NODEV | unix.MS_NOSUID | unix.MS_NOEXEC
	if err := unix.Mount("", root+v.at, "", unix.MS_REMOUNT|unix.MS_BIND|restricted, ""); err != nil {
		return os.NewSyscallError("remount", err)
	}
	cmd.SysProcAttr.Chroot = root
	cmd.Dir = v.cwd
	return nil
}

// mirror shows the entries of the host's directory dir below root, except where the view has its own.
func (v *view) mirror(dir, root string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		leadsToMount := fspath.Within(v.at, path)
		switch {
		case leadsToMount && e.IsDir() && path != v.at:
			err = v.mirror(path, root)
		case leadsToMount:
			// The view has its own entry here.
		default:
			err = mirrorEntry(path, root+path, e.Type())
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return &fs.PathError{Op: "mirror", Path: path, Err: err}
		}
	}
	return nil
}

// mirrorEntry makes the entry from appear at the path to: a symlink as a copy, and anything else as a bind
// mount.
func mirrorEntry(from, to string, kind fs.FileMode) (err error) {
	switch kind {
	case fs.ModeSymlink:
		target, err := os.Readlink(from)
		if err != nil {
			return err
		}
		return os.Symlink(target, to)
	case fs.ModeDir:
		err = os.Mkdir(to, 0o755)
	default:
		err = os.WriteFile(to, nil, 0o600)
	}
	if err != nil {
		return err
	}
	err = unix.Mount(from, to, "", unix.MS_BIND|unix.MS_REC, "")
	if errors.Is(err, unix.EINVAL) {
		return nil // The entry is an unbindable mount. If restic needs the entry, restic reports an error.
	}
	return err
}
