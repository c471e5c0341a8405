package csi

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

// TearDown unpublishes a pod's volume, and unstages it after its last pod. A missing volume is not
// an error. The driver must be registered.
func (h *Host) TearDown(ctx context.Context, uid types.UID, id podvolumes.ID) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := checkNames(string(uid), id.Dir); err != nil {
		return err
	}
	if err := h.tearDown(ctx, uid, id); err != nil {
		return fmt.Errorf("tear down volume %s of kind %s: %w", id.Dir, id.Kind, err)
	}
	return nil
}

func (h *Host) tearDown(ctx context.Context, uid types.UID, id podvolumes.ID) error {
	target := h.layout.target(uid, id)
	h.mu.Lock()
	delete(h.mu.done, target)
	h.mu.Unlock()
	ready := h.layout.Ready(uid, id)
	if err := remove(ready, filepath.Dir(ready)); err != nil {
		return err
	}
	r, err := readRecord(h.layout.record(uid, id))
	switch {
	case isNotExist(err):
		// Without a record, either the driver was never called, or an earlier teardown has finished all
		// calls. Only the node's own files can remain.
		if err := removeTarget(target); err != nil {
			return fmt.Errorf("%w; no record identifies its driver", err)
		}
		return h.removeRecords(uid, id)
	case err != nil:
		return err
	}

	vol := r.volume()
	unlock, err := h.lock(ctx, vol)
	if err != nil {
		return fmt.Errorf("wait for another operation on the volume: %w", err)
	}
	defer unlock()
	h.mu.Lock()
	delete(h.mu.grown, vol)
	h.mu.Unlock()
	d, err := h.driver(r.Driver)
	if err != nil {
		return err
	}
	if id.Block {
		if err := h.cfg.Unmap(uid, id); err != nil {
			return err
		}
	}

	err = h.call(ctx, d, "NodeUnpublishVolume", func(ctx context.Context, c spec.NodeClient) error {
		_, err := c.NodeUnpublishVolume(ctx, &spec.NodeUnpublishVolumeRequest{VolumeId: vol.handle, TargetPath: target})
		return err
	})
	if err != nil && !isUnknownVolume(err) {
		return err
	}
	if err := removeTarget(target); err != nil {
		return err
	}
	if !r.ephemeral() {
		if err := h.unstage(ctx, d, vol, uid, id); err != nil {
			return err
		}
	}
	return h.removeRecords(uid, id)
}

// removeRecords removes a pod's record or symlink.
func (h *Host) removeRecords(uid types.UID, id podvolumes.ID) error {
	dir := h.layout.Volume(uid, id)
	if id.Block {
		return remove(dir)
	}
	if err := remove(filepath.Join(dir, recordName), dir); err != nil {
		return err
	}
	h.users.remove(dir)
	return nil
}

// unstage unstages a volume, unless a pod other than uid uses it.
func (h *Host) unstage(ctx context.Context, d *driver, vol volume, uid types.UID, id podvolumes.ID) error {
	staging := h.layout.staging(vol, id)
	parent := filepath.Dir(staging)
	if !exists(parent) && !id.Block {
		// The volume was never staged. A block volume continues, to remove the record that its pods share.
		return nil
	}

	shared, err := h.usedByOthers(vol, uid, id)
	if err != nil || shared {
		return err
	}

	if !id.Block && h.Attaches(vol.driver) {
		if err := checkNoOtherMount(staging); err != nil {
			return err
		}
	}

	// A call that fails may still have unmounted the volume. The next pod must therefore stage it
	// again, or it would get the empty staging directory.
	h.mu.Lock()
	delete(h.mu.staged, staging)
	h.mu.Unlock()
	if d.stages() && (!id.Block || exists(staging)) {
		err := h.call(ctx, d, "NodeUnstageVolume", func(ctx context.Context, c spec.NodeClient) error {
			_, err := c.NodeUnstageVolume(ctx, &spec.NodeUnstageVolumeRequest{VolumeId: vol.handle, StagingTargetPath: staging})
			return err
		})
		if err != nil && !isUnknownVolume(err) {
			return err
		}
	}

	if !id.Block {
		if err := removeTarget(staging); err != nil {
			return err
		}
		return remove(filepath.Join(parent, recordName), parent)
	}

	// The staging directory of a block volume never has the volume's files, only those that the driver left.
	if err := filetree.Remove(staging); err != nil {
		return err
	}
	recordDir := h.layout.record(uid, id)
	publishDir := filepath.Dir(h.layout.target(uid, id))
	recordFile := filepath.Join(recordDir, recordName)
	volumeDir := filepath.Dir(recordDir)
	return remove(publishDir, recordFile, recordDir, h.layout.DeviceMap(id), volumeDir)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !isNotExist(err)
}

// remove removes files and empty directories in order, ignoring missing ones.
func remove(paths ...string) error {
	for _, path := range paths {
		if err := os.Remove(path); err != nil && !isNotExist(err) {
			return err
		}
	}
	return nil
}

// removeTarget removes a target path that the driver should have removed itself. A mount point or a
// non-empty directory is left alone and is an error.
func removeTarget(path string) error {
	isMount, err := mounted(path)
	switch {
	case isNotExist(err):
		return nil
	case err != nil:
		return err
	case isMount:
		return fmt.Errorf("something is still mounted on %s", path)
	}
	if err := os.Remove(path); err != nil && !isNotExist(err) {
		return err
	}
	return nil
}
