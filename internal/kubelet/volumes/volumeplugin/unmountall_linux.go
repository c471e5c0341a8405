package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// flushTimeout is how long UnmountAll waits for a filesystem to write its data. A server or a driver may be gone.
const flushTimeout = 30 * time.Second

// UnmountAll unmounts every volume and subPath below a kubelet's root directory, as a reboot would, whichever
// release or driver has mounted it. It removes no file. The kubelet and its containers must have stopped.
func UnmountAll(ctx context.Context, dir string) error {
	dir, err := filepath.EvalSymlinks(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	// The pods' mounts come first, because they are bind mounts of the disks that all pods share.
	errPods := unmountBelow(ctx, podvolumes.Layout(dir).Pods())
	errPlugins := unmountBelow(ctx, filepath.Join(dir, "plugins"))
	if err := errors.Join(errPods, errPlugins); err != nil {
		return fmt.Errorf("unmount the volumes of the pods: %w", err)
	}
	return nil
}

// HasPodMounts reports whether a volume or a subPath of a pod is mounted below a kubelet's root directory.
func HasPodMounts(dir string) (bool, error) {
	points, err := pointsBelow(withoutLinks(podvolumes.Layout(dir).Pods()))
	return len(points) > 0, err
}

// withoutLinks returns dir as the mount table names it, or unchanged if it does not exist.
func withoutLinks(dir string) string {
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		return resolved
	}
	return dir
}

// pointsBelow returns the mount points below dir. It omits a whole filesystem on an entry of dir. Only the owner
// mounts that, such as a disk for the state of a driver.
func pointsBelow(dir string) ([]string, error) {
	mounts, err := mounttable.Read(nil)
	if err != nil {
		return nil, err
	}
	var points []string
	for _, m := range mounts {
		isOfOwner := m.Root == "/" && filepath.Dir(m.Mountpoint) == dir
		// If the kubelet has "/" as its directory, the mounts below are the host's.
		if dir != "/" && fspath.Below(m.Mountpoint, dir) && !isOfOwner {
			points = append(points, m.Mountpoint)
		}
	}
	return points, nil
}

// unmountBelow unmounts the [pointsBelow] dir, and repeats, because an unmount can uncover another mount.
func unmountBelow(ctx context.Context, dir string) error {
	dir = withoutLinks(dir)

	var before []string
	var errs []error
	for {
		points, err := pointsBelow(dir)
		if err != nil || len(points) == 0 {
			return err
		}
		if slices.Equal(points, before) {
			return errors.Join(append(errs, fmt.Errorf("%s is still mounted", points[0]))...)
		}
		before = points

		// The unmounts are concurrent, so that the dead servers of many volumes cost one timeout.
		tops := topsBelow(points, dir)
		errs = make([]error, len(tops))
		var work sync.WaitGroup
		for i, top := range tops {
			work.Go(func() { errs[i] = release(ctx, top) })
		}
		work.Wait()
	}
}

// release removes the mounts on a path, and the mounts inside them. A mount that is busy or hangs is
// detached, so that nothing reaches its files through the path any more.
func release(ctx context.Context, point string) error {
	// A mount point that cannot be replaced, because it covers files, is no bind mount of the kubelet's.
	if stacked, _ := isStacked(point); stacked && replaceMountPoint(point) == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	_, err := fscall.Await(ctx, func() (int, error) {
		// A disk that the host has mounted inside a subPath shows here too. A plain unmount of that copy would
		// unmount the host's disk.
		if _, err := detachBelow(ctx, point); err != nil {
			return 0, err
		}
		return 0, unix.Unmount(point, unix.UMOUNT_NOFOLLOW)
	})
	if err == nil {
		return nil
	}
	if errors.Is(err, unix.EINVAL) { // Only a covered copy remains; see copies_linux.go.
		return replaceMountPoint(point)
	}

	// A lazy unmount includes the mounts inside, so it must not propagate either.
	points, errTable := mountPoints()
	if errTable != nil || len(topsBelow(points, point)) > 0 {
		return errors.Join(fmt.Errorf("unmount %s: %w", point, err), errTable)
	}
	return detach(point)
}
