package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
)

// setUpBlock creates upstream's symlink from the pod's directory to the device of a local
// PersistentVolume. The symlink marks the device as in raw use: while it exists, no filesystem on
// the device is mounted, under any name.
func (h *Host) setUpBlock(ctx context.Context, link string, v *podvolumes.Volume) error {
	dev, err := blockdev.Open(v.HostPath)
	if err != nil {
		return fmt.Errorf("local PersistentVolume %s: %w", v.Dir, err)
	}
	defer func() { _ = dev.Close() }() // read-only use
	if err := h.checkIdentity(ctx, v, dev.Path); err != nil {
		if h.leadsToVolume(ctx, v, link) {
			return h.rememberDevice(link) // the pod's existing symlink still points at the right device
		}
		return err
	}
	defer h.locks.lock(deviceKey(dev.Number))()
	users, err := h.rawUsers(dev.Number)
	if err != nil {
		return err
	}

	// A pod that already has the device may have opened it exclusively, and can still share it.
	alreadyShared := slices.ContainsFunc(users, func(u rawUser) bool { return u.number == dev.Number })
	if !alreadyShared {
		if err := dev.Busy(); err != nil {
			return fmt.Errorf("local PersistentVolume %s: %w", v.Dir, err)
		}
	}

	marker := v.Name
	if v.ReadOnly {
		marker += readOnlySuffix
	}
	ready := h.layout.Ready(v.PodUID, v.ID)
	// The marker is written before the symlink, so that Found always knows the volume's name after a restart.
	if err := writeMarker(ready, marker); err != nil {
		return err
	}
	if err := makeDir(filepath.Dir(link)); err != nil {
		return err
	}

	tempLink := filepath.Join(filepath.Dir(ready), "device")
	if err := atomicfile.Symlink(dev.Path, link, tempLink); err != nil {
		return err
	}
	return h.rememberDevice(link)
}

// rememberDevice records the device node that a pod's symlink leads to.
func (h *Host) rememberDevice(link string) error {
	node, err := os.Stat(link)
	if err != nil {
		return err
	}
	h.deviceNodes.Store(link, node)
	return nil
}

// hasSameDevice reports whether a pod's symlink still leads to the device node of its setup. No process has the
// device open between two runs of a container, so the kernel can give the name of a disconnected disk to another
// disk. That disk gets a new device node.
func (h *Host) hasSameDevice(link string) bool {
	value, _ := h.deviceNodes.Load(link)
	before, ok := value.(fs.FileInfo)
	if !ok {
		return false
	}
	now, err := os.Stat(link)
	return err == nil && os.SameFile(before, now)
}

// readOnlySuffix ends the ready marker of a read-only block volume.
const readOnlySuffix = "\nro"

// tearDownBlock removes a pod's device symlink. It first removes any mapping that an upstream kubelet
// created; see [Host.Unmap].
func (h *Host) tearDownBlock(uid types.UID, id podvolumes.ID) error {
	if err := h.Unmap(uid, id); err != nil {
		return err
	}
	link := h.layout.Volume(uid, id)
	h.deviceNodes.Delete(link)
	err := os.Remove(link)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Unmap removes an upstream kubelet's mapping of a device for a pod: a bind mount of the device on
// a file in the plugins directory, and a loop device on that file. Holdfast needs neither, since a
// device in use retains its number, and a leaked loop device would keep the disk busy forever.
func (h *Host) Unmap(uid types.UID, id podvolumes.ID) error {
	dir := h.layout.DeviceMap(id)
	point := filepath.Join(dir, string(uid))
	if !exists(point) {
		return nil
	}

	loops, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
	if err != nil {
		return err
	}
	for _, file := range loops {
		backing, err := os.ReadFile(file)
		if err != nil || strings.TrimSuffix(string(backing), "\n") != point {
			continue // unrelated, or detached concurrently
		}
		sysDir := filepath.Dir(filepath.Dir(file)) // such as /sys/block/loop0
		if err := detachLoop(filepath.Join("/dev", filepath.Base(sysDir))); err != nil {
			return err
		}
	}

	if err := unmount(point); err != nil {
		return err
	}
	if err := os.Remove(point); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTEMPTY) {
		return err // ENOTEMPTY means that other pods map the device
	}
	return nil
}

func detachLoop(path string) error {
	loop, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer loop.Close()
	if err := unix.IoctlSetInt(int(loop.Fd()), unix.LOOP_CLR_FD, 0); err != nil && !errors.Is(err, unix.ENXIO) {
		return &fs.PathError{Op: "detach", Path: path, Err: err}
	}
	return nil
}
