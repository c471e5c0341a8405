// Package mounttree removes directories that may contain mount points, without ever deleting
// mounted content.
//
// It reads /proc/self/mountinfo and changes only mounts and files below the given directory. Calls
// for different directories may be concurrent.
package mounttree

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Remove unmounts everything below dir and then deletes dir. It deletes nothing while any mount
// remains, because the mounted content belongs to another directory. If dir is itself a mount
// point, such as a user's dedicated disk, it is emptied and left in place.
func Remove(dir string) error {
	resolved, err := filepath.EvalSymlinks(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := Unmount(resolved); err != nil {
		return err
	}
	entries, err := os.ReadDir(resolved)
	errs := []error{err}
	for _, e := range entries {
		errs = append(errs, os.RemoveAll(filepath.Join(resolved, e.Name())))
	}
	if err := os.Remove(dir); err != nil && !errors.Is(err, unix.EBUSY) {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Unmount unmounts everything below dir. It repeats, because an unmount can uncover shadowed
// mounts.
func Unmount(dir string) error {
	const rounds = 5
	var errs []error
	for range rounds {
		points, err := mountsBelow(dir)
		if err != nil || len(points) == 0 {
			return err
		}
		errs = nil
		for _, point := range slices.Backward(points) {
			errs = append(errs, unmountPoint(point))
		}
	}
	return fmt.Errorf("cannot delete %s: mounts remain below it: %w", dir, errors.Join(errs...))
}

func unmountPoint(point string) error {
	err := unix.Unmount(point, unix.UMOUNT_NOFOLLOW)
	if errors.Is(err, unix.EBUSY) {
		// A process that Holdfast must not kill has a file open there. Detach the mount; the kernel
		// frees it when the file is closed.
		err = unix.Unmount(point, unix.UMOUNT_NOFOLLOW|unix.MNT_DETACH)
	}
	if err != nil {
		return fmt.Errorf("unmount %s: %w", point, err)
	}
	return nil
}

func mountsBelow(dir string) ([]string, error) {
	data, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	return pointsBelow(string(data), dir), nil
}

// pointsBelow returns the mount points strictly below dir, in the order of a
// mountinfo file (proc(5)): a mount comes after the one that it lies on.
func pointsBelow(mountinfo, dir string) []string {
	var points []string
	for line := range strings.Lines(mountinfo) {
		fields := strings.Fields(line)
		if len(fields) < 5 {
			continue
		}
		if point := Unescape(fields[4]); strings.HasPrefix(point, strings.TrimSuffix(dir, "/")+"/") {
			points = append(points, point)
		}
	}
	return points
}

// Unescape decodes a field of a mountinfo file, where the kernel writes \ooo for
// space, tab, newline and backslash.
func Unescape(s string) string {
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) && octal(s[i+1]) && octal(s[i+2]) && octal(s[i+3]) {
			b.WriteByte((s[i+1]-'0')<<6 | (s[i+2]-'0')<<3 | (s[i+3] - '0'))
			i += 3
			continue
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

func octal(c byte) bool { return '0' <= c && c <= '7' }
