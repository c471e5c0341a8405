package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/fsgroup"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// setUpLocal bind mounts a local PersistentVolume's directory, or the filesystem on its device,
// into the pod's directory.
func (h *Host) setUpLocal(ctx context.Context, dir string, v *podvolumes.Volume) error {
	// The administrator controls the path, so it may contain symlinks.
	source, err := filepath.EvalSymlinks(v.HostPath)
	if err != nil {
		return fmt.Errorf("local PersistentVolume %s: %w", v.Dir, err)
	}

	info, err := os.Stat(source)
	if err != nil {
		return fmt.Errorf("local PersistentVolume %s: %w", v.Dir, err)
	}
	// Create the pod's mount point first. If this process crashes in a later step, the next process
	// finds the mount point and cleans up.
	if err := makeDir(dir); err != nil {
		return err
	}

	isMount, err := mounted(dir)
	if err != nil {
		return err
	}
	if !isMount {
		if err := h.checkIdentity(ctx, v, source); err != nil {
			return err
		}
	}

	options := []string{"bind"}
	switch {
	case info.IsDir():
		options = append(options, v.MountOptions...)
	case info.Mode().Type() == fs.ModeDevice:
		// The lock lasts until the bind mount exists, so that another pod's teardown cannot unmount
		// the disk in between.
		defer h.locks.lock(volumeKey(v.Dir))()
		source, err = h.mountDisk(ctx, v)
		if err != nil {
			return fmt.Errorf("local PersistentVolume %s: %w", v.Dir, err)
		}
	default:
		return fmt.Errorf("local PersistentVolume %s: %s is a %s, not a directory or a block device", v.Dir, v.HostPath, describeFileType(info.Mode()))
	}

	if isMount {
		if err := checkSameDir(source, dir); err != nil {
			return err
		}
		return writeMarker(h.layout.Ready(v.PodUID, v.ID), v.Name)
	}

	shared, err := h.usedByPods(source)
	if err != nil {
		return err
	}
	if v.FSGroup != nil {
		if err := h.setLocalGroup(ctx, v, source, shared); err != nil {
			return err
		}
	}
	if v.ReadOnly {
		options = append(options, "ro")
	}

	if err := h.mounter.MountSensitiveWithoutSystemd(source, dir, "", options, nil); err != nil {
		return errors.Join(fmt.Errorf("bind %s: %w", source, err), unmount(dir))
	}
	// After a restart, Found reads the volume's name from the marker, without needing the claim.
	return writeMarker(h.layout.Ready(v.PodUID, v.ID), v.Name)
}

// recheckLocal checks the disk of a standalone node's local volume that its owner has written, for a container that
// is about to start. A disk that was mounted after SetUp comes and goes in the pod's mount too. A pod's mount
// that differs from the host's directory still has its disk, so it is not checked.
func (h *Host) recheckLocal(ctx context.Context, v *podvolumes.Volume) error {
	isOwners := v.PV != nil && v.PV.Annotations[wellknown.AnnProvisionedBy] == ""
	if h.checkLocal == nil || !isOwners || v.Block {
		return nil
	}
	if followsHost := checkSameDir(v.HostPath, h.layout.Volume(v.PodUID, v.ID)) == nil; !followsHost {
		return nil
	}
	return h.checkCurrent(ctx, v)
}

// setLocalGroup applies the pod's fsGroup to a local volume before the pod can see it. As upstream, a
// volume that another pod uses retains its group.
func (h *Host) setLocalGroup(ctx context.Context, v *podvolumes.Volume, source string, shared bool) error {
	if shared && !fsgroup.Owns(source, *v.FSGroup) {
		h.warnf(v, reason.AlreadyMountedVolume, "fsGroup %d is not applied to %s, because another pod uses it with another group: give both pods the same fsGroup",
			*v.FSGroup, podvolumes.Describe(v.Name))
	}
	if shared || v.ReadOnly {
		return nil
	}
	return h.SetGroup(ctx, source, v)
}

// checkSameDir returns an error unless source is what is mounted on dir.
func checkSameDir(source, dir string) error {
	a, err := os.Stat(source)
	if err != nil {
		return err
	}
	b, err := os.Stat(dir)
	if err != nil {
		return err
	}
	if !os.SameFile(a, b) {
		return fmt.Errorf("%s is no longer what the pod has mounted on %s, as after a change of its disk: delete the pod", source, dir)
	}
	return nil
}

// usedByPods reports whether a directory is bind mounted as any pod's local volume.
func (h *Host) usedByPods(dir string) (bool, error) {
	resolved, err := filepath.EvalSymlinks(dir)
	if errors.Is(err, fs.ErrNotExist) || stale(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	refs, err := bindsOf(resolved)
	if err != nil {
		return false, fmt.Errorf("find the users of %s: %w", dir, err)
	}
	for _, ref := range refs {
		if !fspath.Below(ref, h.layout.Pods()) || !strings.Contains(ref, string(podvolumes.Local)) {
			continue
		}
		// The table may still have a covered copy of a mount that has been removed; see copies_linux.go.
		isMount, err := mounted(ref)
		if isMount || err != nil && !errors.Is(err, fs.ErrNotExist) {
			return true, nil
		}
	}
	return false, nil
}
