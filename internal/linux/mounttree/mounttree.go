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

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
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
		errs = append(errs, filetree.Remove(filepath.Join(resolved, e.Name())))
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
	return pointsBelow(string(data), dir)
}

// escaper escapes a path as the kernel does in mountinfo.
var escaper = strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`)

// pointsBelow returns the mount points strictly below dir, in the order of the mountinfo table
// (proc(5)), where a mount follows the one that it is mounted on.
//
// The mountinfo package rejects a whole table if one line is malformed or exceeds 64 KiB. It is
// therefore given only the lines that mention dir, so that an unrelated mount cannot block a
// removal. An error in one of those lines is returned, because it may hide a mount.
func pointsBelow(table, dir string) ([]string, error) {
	prefix := strings.TrimSuffix(dir, "/") + "/"
	mention := " " + escaper.Replace(prefix)
	var relevant strings.Builder
	for line := range strings.SplitSeq(table, "\n") {
		if strings.Contains(line, mention) {
			relevant.WriteString(omitLongFields(line) + "\n")
		}
	}

	mounts, err := mountinfo.GetMountsFromReader(strings.NewReader(relevant.String()), nil)
	if err != nil {
		return nil, fmt.Errorf("list mounts below %s: %w", dir, err)
	}
	var points []string
	for _, m := range mounts {
		if strings.HasPrefix(m.Mountpoint, prefix) {
			points = append(points, m.Mountpoint)
		}
	}
	return points, nil
}

// omitLongFields replaces the oversized fields of a mountinfo line, such as the options of an
// overlay with many layers. It never changes the mount point.
func omitLongFields(line string) string {
	const mountPointField, maxFieldBytes = 4, 4 << 10
	fields := strings.Split(line, " ")
	for i, field := range fields {
		if i != mountPointField && len(field) > maxFieldBytes {
			fields[i] = "omitted"
		}
	}
	return strings.Join(fields, " ")
}
