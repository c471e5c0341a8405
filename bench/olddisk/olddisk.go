// Package olddisk provides a filesystem whose files can be made a day old, as an hourly backup finds most files.
//
// A backup goes by a file's ctime, which no system call sets. So the filesystem is an ext4 image on a loop device, and
// debugfs edits its inodes while it is not mounted. The caller needs root and a mount namespace of its own.
package olddisk

import (
	"context"
	"fmt"
	"io/fs"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// A Disk is an image file and its mount point.
type Disk struct{ Image, Dir string }

// Create creates an empty filesystem and mounts it.
func (d Disk) Create(ctx context.Context) error {
	return d.run(ctx, "", `mkdir -p "$2"; truncate -s 200G "$1"; mkfs.ext4 -q -N 2000000 -J size=64 "$1"
mount -o loop,noinit_itable "$1" "$2"; rmdir "$2/lost+found"`)
}

// Age sets the mtime and the ctime of all files to a day ago. No process may be using the filesystem.
func (d Disk) Age(ctx context.Context) error {
	then := time.Now().Add(-24 * time.Hour).Unix()
	var commands strings.Builder
	err := d.walk(func(_ string, stat *unix.Stat_t) error {
		fmt.Fprintf(&commands, "set_inode_field <%[1]d> ctime @%[2]d\nset_inode_field <%[1]d> mtime @%[2]d\n", stat.Ino, then)
		return nil
	})
	if err != nil {
		return err
	}
	err = d.run(ctx, commands.String(), `umount "$2"; debugfs -w -f - "$1" >/dev/null; mount -o loop,noinit_itable "$1" "$2"`)
	if err != nil {
		return err
	}

	// debugfs exits with 0 even if its commands fail. This walk also brings the inodes back into the kernel's cache.
	return d.walk(func(path string, stat *unix.Stat_t) error {
		if changed, _ := stat.Ctim.Unix(); changed != then {
			return fmt.Errorf("debugfs has not set the ctime of %s", path)
		}
		return nil
	})
}

func (d Disk) walk(visit func(path string, stat *unix.Stat_t) error) error {
	return filepath.WalkDir(d.Dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		var stat unix.Stat_t
		if err := unix.Lstat(path, &stat); err != nil {
			return fmt.Errorf("stat %s: %w", path, err)
		}
		return visit(path, &stat)
	})
}

// run runs a shell script whose arguments are the image and the mount point.
func (d Disk) run(ctx context.Context, stdin, script string) error {
	cmd := exec.CommandContext(ctx, "sh", "-ec", script, "sh", d.Image, d.Dir)
	cmd.Stdin = strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("prepare %s: %w\n%s", d.Image, err, out)
	}
	return nil
}
