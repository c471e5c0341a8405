package volumeplugin

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// skipIdentityCheck is an annotation of a PersistentVolume. If it is "true", pods may use whatever
// is at the PersistentVolume's path.
const skipIdentityCheck = "holdfast.dev/skip-identity-check"

// recordedIdentity returns the disk identity that the provisioner stored on a local
// PersistentVolume.
func recordedIdentity(v *podvolumes.Volume) (_ diskprobe.Identity, ok bool) {
	if v.PV == nil || v.PV.Annotations[skipIdentityCheck] == "true" {
		return diskprobe.Identity{}, false
	}
	id, err := diskprobe.ParseIdentity(v.PV.Annotations[diskprobe.Annotation])
	return id, err == nil
}

// checkCurrent fails for a local PersistentVolume that contradicts the provisioner's record of its volume.
// That happens to a PersistentVolume from an older backup, and the pod would then see another claim's data.
// checkCurrent also fails for a pod's own hostPath whose disk is missing, or whose files are being replaced.
func (h *Host) checkCurrent(ctx context.Context, v *podvolumes.Volume) (err error) {
	switch {
	case v.PV == nil && h.checkHostPath != nil:
		return h.checkHostPath(ctx, v.HostPath, v.HostData)
	case v.PV == nil:
	case h.checkLocal != nil:
		err = h.checkLocal(ctx, v.PV, v.Claim)
	case v.PV.Annotations[wellknown.VolumeCondition] == wellknown.VolumeStale:
		err = errors.New("the provisioner holds it as stale; its events give the reason and the remedy")
	default:
		err = localvolume.CheckRecords(v.PV)
	}
	if err != nil {
		return fmt.Errorf("PersistentVolume %s: %w", v.PV.Name, err)
	}
	return nil
}

// checkIdentity fails if path is provably not the disk that a local PersistentVolume was created
// for: the pod would see another workload's data, or fill the filesystem under a missing mount. It also
// fails for a device that no longer has the claim's filesystem, or has another claim's. Without any evidence it
// succeeds, since the upstream kubelet does not check at all.
func (h *Host) checkIdentity(ctx context.Context, v *podvolumes.Volume, path string) error {
	want, ok := recordedIdentity(v)
	if !ok {
		return nil
	}
	var found string
	inspected := h.disks.Inspect(ctx, path)
	switch match := want.Compare(inspected.Identity); {
	case errors.Is(inspected.Err, diskprobe.ErrTimeout), ctx.Err() != nil:
		return errors.Join(inspected.Err, ctx.Err())
	case errors.Is(inspected.Err, diskprobe.ErrNotMountPoint):
		found = "a directory with nothing mounted on it"
	case match == diskprobe.Same:
		return localvolume.CheckFilesystem(v.PV, want, inspected.Identity)
	case match == diskprobe.Unknown:
		if err := localvolume.CheckFilesystem(v.PV, want, inspected.Identity); err != nil {
			return err
		}
		return localvolume.CheckOwner(v.PV, inspected.Identity, h.diskRecords(v.PV))
	case want.Volatile && inspected.Identity.Volatile: // a volatile identity changes on every boot
		return nil
	default:
		found = inspected.Identity.Describe()
	}
	return fmt.Errorf("local PersistentVolume %s was created for %s, but %s is %s: put the volume back, or annotate the PersistentVolume with %s=true",
		v.Dir, want.Describe(), v.HostPath, found, skipIdentityCheck)
}

// leadsToVolume reports whether path is provably the disk of a local PersistentVolume.
func (h *Host) leadsToVolume(ctx context.Context, v *podvolumes.Volume, path string) bool {
	want, ok := recordedIdentity(v)
	return ok && want.Compare(h.disks.Inspect(ctx, path).Identity) == diskprobe.Same
}
