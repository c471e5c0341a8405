package csi

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// dirMode is the mode of a volume's parent directories, as upstream.
const dirMode = 0o750

// SetUp stages and publishes a volume and returns its host path. For a published volume it does
// nothing, unless the driver requires republishing. While the volume is not attached to this node,
// the error matches podvolumes.ErrWaiting.
func (h *Host) SetUp(ctx context.Context, v *podvolumes.Volume) (string, error) {
	path, err := h.setUp(ctx, v)
	if err != nil {
		return "", fmt.Errorf("set up %s: %w", podvolumes.Describe(v.Name), err)
	}
	return path, nil
}

func (h *Host) setUp(ctx context.Context, v *podvolumes.Volume) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	if err := checkNames(string(v.PodUID), v.Dir, v.CSI.Driver); err != nil {
		return "", err
	}

	vol := volume{v.CSI.Driver, v.CSI.Handle}
	unlock, err := h.lock(ctx, vol)
	if err != nil {
		return "", fmt.Errorf("wait for another operation on the volume: %w", err)
	}
	defer unlock()
	target := h.layout.target(v.PodUID, v.ID)
	containerSource := h.layout.containerSource(v.PodUID, v.ID)
	done, err := h.isDone(target, v)
	if err != nil {
		return "", err
	}

	driverSettings, err := h.settings(ctx, v.CSI.Driver)
	switch {
	case done && (err != nil || !driverSettings.republish):
		return containerSource, nil // the volume is usable even if the API is unavailable
	case err != nil:
		return "", err
	}

	if err := driverSettings.checkMode(v.CSI); err != nil {
		return "", err
	}
	d, err := h.driver(v.CSI.Driver)
	if err != nil {
		return "", err
	}

	publishContext, err := h.publishContext(ctx, v, driverSettings, done)
	if err != nil {
		return "", err
	}
	job := job{h: h, d: d, v: v, driverSettings: driverSettings, publishContext: publishContext, target: target, republishing: done}
	if err := job.run(ctx, vol); err != nil {
		return "", err
	}
	return containerSource, nil
}

// isDone reports whether a pod's volume is completely set up. The ready marker alone is not enough,
// since it survives a reboot and the mount does not.
func (h *Host) isDone(target string, v *podvolumes.Volume) (bool, error) {
	h.mu.Lock()
	_, known := h.mu.done[target]
	h.mu.Unlock()
	if known {
		return !h.lostMount(v), nil
	}
	_, err := os.Lstat(h.layout.Ready(v.PodUID, v.ID))
	if isNotExist(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	isMount, err := mounted(target)
	if err != nil && !isNotExist(err) {
		return false, err
	}
	if !isMount {
		return false, nil
	}
	// A damaged record would block the teardown of other volumes, which it might describe.
	if err := h.recordUser(v); err != nil {
		h.cfg.Log.Warn("cannot repair the record of a CSI volume", "podUID", v.PodUID, "volume", v.Name, "err", err)
	}
	h.setDone(target, isMount)
	return true, nil
}

func (h *Host) setDone(target string, isMount bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.done[target] = isMount
}

// Mounted reports whether a pod's volume is a mount point. A mount that returns errors counts.
func (h *Host) Mounted(uid types.UID, id podvolumes.ID) bool {
	isMount, err := mounted(h.layout.target(uid, id))
	return isMount || err != nil && !isNotExist(err)
}

// lostMount reports whether the driver has mounted a volume for its pod, and that mount is gone.
func (h *Host) lostMount(v *podvolumes.Volume) bool {
	h.mu.Lock()
	wasMount := h.mu.done[h.layout.target(v.PodUID, v.ID)]
	h.mu.Unlock()
	return wasMount && !h.Mounted(v.PodUID, v.ID)
}

// publishContext returns the publish context from the driver's controller, for a volume that requires
// attachment. Until it is attached, the error matches podvolumes.ErrWaiting.
func (h *Host) publishContext(ctx context.Context, v *podvolumes.Volume, driverSettings settings, republishing bool) (map[string]string, error) {
	if v.CSI.Ephemeral || !driverSettings.attach {
		return nil, nil
	}
	name := podvolumes.CSIAttachment(v.CSI.Handle, v.CSI.Driver, h.cfg.Node)
	wait := func(err error) error {
		return &podvolumes.WaitingError{Ref: podvolumes.Ref{Kind: podvolumes.RefVolumeAttachment, Name: name}, Volume: v.Name, Err: err}
	}
	attachment, err := h.cfg.Objects.GetVolumeAttachment(ctx, name)
	if err != nil {
		return nil, wait(err)
	}
	if isExhausted(attachment) {
		h.forceRefresh(v.CSI.Driver)
	}
	if err := checkAttached(attachment); err != nil {
		return nil, wait(err)
	}
	if listed := h.cfg.ListedAsAttached; listed != nil && !republishing && !listed(v.InUse) {
		return nil, wait(errors.New("the Node's status does not list the volume as attached yet"))
	}
	return attachment.Status.AttachmentMetadata, nil
}

// checkAttached returns nil if the volume is attached, and otherwise the reason.
func checkAttached(a *storagev1.VolumeAttachment) error {
	switch {
	case a.DeletionTimestamp != nil:
		return errors.New("it is being deleted: the volume is being detached from this node")
	case a.Status.Attached:
		return nil
	case a.Status.AttachError != nil && a.Status.AttachError.Message != "":
		return errors.New(a.Status.AttachError.Message)
	default:
		return fmt.Errorf("driver %s has not attached the volume yet", a.Spec.Attacher)
	}
}

// job is the state of one SetUp.
type job struct {
	h              *Host
	d              *driver
	v              *podvolumes.Volume
	driverSettings settings
	publishContext map[string]string // the VolumeAttachment's metadata; nil without attachment
	target         string            // the path at which the driver publishes the volume
	republishing   bool              // the volume is already published to the pod
}

// run records, stages and publishes the volume, applies the fsGroup and writes the ready marker. As upstream, the
// fsGroup is applied after a republish too, since the driver may have written new files.
func (j *job) run(ctx context.Context, vol volume) error {
	firstAttempt := !exists(j.h.layout.Volume(j.v.PodUID, j.v.ID))
	if err := j.h.recordUser(j.v); err != nil {
		return err
	}
	staging := ""
	if j.d.stages() && !j.v.CSI.Ephemeral {
		staging = j.h.layout.staging(vol, j.v.ID)
		if err := j.stage(ctx, vol, staging); err != nil {
			return err
		}
	}
	if err := j.publish(ctx, staging); err != nil {
		if firstAttempt && staging == "" && isFinal(err) {
			return errors.Join(err, j.undoRecord())
		}
		return err
	}
	if j.h.lostMount(j.v) {
		return fmt.Errorf("the mount at %s has disappeared, and driver %s has not restored it: delete the pod", j.target, vol.driver)
	}
	if !j.d.appliesFSGroup() && podvolumes.CSIAppliesFSGroup(j.driverSettings.group, j.v) {
		if err := j.h.cfg.SetGroup(ctx, j.target, j.v); err != nil {
			return err
		}
	}
	if j.republishing {
		return nil
	}
	return j.markReady()
}

// recordUser persists that a pod uses a volume.
func (h *Host) recordUser(v *podvolumes.Volume) error {
	vol := volume{v.CSI.Driver, v.CSI.Handle}
	dir := h.layout.record(v.PodUID, v.ID)
	if err := os.MkdirAll(dir, dirMode); err != nil {
		return err
	}
	r := record{
		Spec: v.Dir, Handle: vol.handle, Driver: vol.driver, Node: h.cfg.Node,
		Attachment: podvolumes.CSIAttachment(vol.handle, vol.driver, h.cfg.Node),
	}
	switch {
	case v.CSI.Ephemeral:
		r.Mode = string(storagev1.VolumeLifecycleEphemeral)
	case !v.Block: // upstream records no mode for block volumes
		r.Mode = string(storagev1.VolumeLifecyclePersistent)
		h.users.add(dir, vol)
	}
	if err := r.write(dir); err != nil {
		return err
	}
	if !v.Block {
		return nil
	}
	return link(h.layout.target(v.PodUID, v.ID), h.layout.Volume(v.PodUID, v.ID))
}

// link creates a symlink to target at path, unless it exists.
func link(target, path string) error {
	if to, err := os.Readlink(path); err == nil && to == target {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), dirMode); err != nil {
		return err
	}
	if err := os.Remove(path); err != nil && !isNotExist(err) {
		return err
	}
	return os.Symlink(target, path)
}

// undoRecord removes the record of a volume whose only call the driver has rejected. There is nothing to
// unpublish, and the driver may be unavailable when the pod is deleted.
func (j *job) undoRecord() error {
	if removeTarget(j.target) != nil {
		return nil // the driver left something behind, and TearDown needs the record to clean it up
	}
	return j.h.removeRecords(j.v.PodUID, j.v.ID)
}

// readOnlySuffix ends the ready marker of a read-only volume.
const readOnlySuffix = "\nro"

// markReady writes the ready marker, which contains the volume's name in the pod.
func (j *job) markReady() error {
	path := j.h.layout.Ready(j.v.PodUID, j.v.ID)
	if err := os.MkdirAll(filepath.Dir(path), dirMode); err != nil {
		return err
	}
	marker := j.v.Name
	if j.v.ReadOnly {
		marker += readOnlySuffix
	}
	if err := atomicfile.Write(path, []byte(marker), 0o600); err != nil {
		return err
	}
	isMount, _ := mounted(j.target) // A driver need not mount anything.
	j.h.setDone(j.target, isMount)
	return nil
}

// stage stages a volume for all pods, unless this process already has.
func (j *job) stage(ctx context.Context, vol volume, dir string) error {
	h := j.h
	if h.isStaged(dir) {
		return nil
	}

	secrets, err := h.secrets(ctx, j.v, j.v.CSI.StageSecret)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, dirMode); err != nil {
		return err
	}
	if !j.v.Block {
		r := record{Handle: vol.handle, Driver: vol.driver}
		if err := r.write(filepath.Dir(dir)); err != nil {
			return err
		}
	}

	err = h.call(ctx, j.d, "NodeStageVolume", func(ctx context.Context, c spec.NodeClient) error {
		_, err := c.NodeStageVolume(ctx, &spec.NodeStageVolumeRequest{
			VolumeId: vol.handle, PublishContext: j.publishContext, StagingTargetPath: dir,
			VolumeCapability: j.d.capability(j.v), Secrets: secrets, VolumeContext: j.v.CSI.Context,
		})
		return err
	})
	if err != nil {
		return err
	}

	points, err := mountPoints(dir)
	if err != nil && !isNotExist(err) {
		return fmt.Errorf("find the mounts of the staged volume: %w", err)
	}
	h.mu.Lock()
	h.mu.staged[dir] = points
	h.mu.Unlock()
	return nil
}

// isStaged reports whether this process has staged a volume at dir, and the driver's mounts are still
// there. A NodeUnstageVolume that timed out may remove them after the next NodeStageVolume.
func (h *Host) isStaged(dir string) bool {
	h.mu.Lock()
	points, staged := h.mu.staged[dir]
	h.mu.Unlock()
	for _, point := range points {
		if isMount, _ := mounted(point); !isMount { // If in doubt, stage again.
			return false
		}
	}
	return staged
}

// publish calls NodePublishVolume.
func (j *job) publish(ctx context.Context, staging string) error {
	secrets, err := j.h.secrets(ctx, j.v, j.v.CSI.PublishSecret)
	if err != nil {
		return err
	}
	volumeContext, err := j.h.volumeContext(ctx, j.v, j.driverSettings, secrets)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(j.target), dirMode); err != nil {
		return err
	}
	return j.h.call(ctx, j.d, "NodePublishVolume", func(ctx context.Context, c spec.NodeClient) error {
		_, err := c.NodePublishVolume(ctx, &spec.NodePublishVolumeRequest{
			VolumeId: j.v.CSI.Handle, PublishContext: j.publishContext, StagingTargetPath: staging, TargetPath: j.target,
			VolumeCapability: j.d.capability(j.v), Readonly: j.v.ReadOnly, Secrets: secrets, VolumeContext: volumeContext,
		})
		return err
	})
}

// secrets returns the data of the referenced Secret. Without a reference, the map is empty but not
// nil.
func (h *Host) secrets(ctx context.Context, v *podvolumes.Volume, ref *v1.SecretReference) (map[string]string, error) {
	values := map[string]string{}
	if ref == nil {
		return values, nil
	}
	secret, err := h.cfg.Objects.GetSecret(ctx, ref.Namespace, ref.Name)
	if err != nil {
		return nil, &podvolumes.WaitingError{Ref: podvolumes.Ref{Kind: podvolumes.RefSecret, Namespace: ref.Namespace, Name: ref.Name}, Volume: v.Name, Err: err}
	}
	for key, value := range secret.Data {
		values[key] = string(value)
	}
	return values, nil
}

// checkNames rejects names that would escape their parent directory.
func checkNames(names ...string) error {
	for _, name := range names {
		if name == "" || name == "." || name == ".." || filepath.Base(name) != name {
			return fmt.Errorf("%q is not a valid directory name", name)
		}
	}
	return nil
}
