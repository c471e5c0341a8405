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

// checkIdentity fails if path is not the disk that a local PersistentVolume was created for; see
// [localvolume.CheckDisk]. The pod would see another workload's data, or fill the filesystem under a missing mount.
func (h *Host) checkIdentity(ctx context.Context, v *podvolumes.Volume, path string) error {
	want, ok := localvolume.RecordedIdentity(v.PV)
	if !ok {
		return nil
	}
	var found string
	switch inspected := h.disks.Inspect(ctx, path); {
	case errors.Is(inspected.Err, diskprobe.ErrTimeout), ctx.Err() != nil:
		return errors.Join(inspected.Err, ctx.Err())
	case errors.Is(inspected.Err, diskprobe.ErrNotMountPoint):
		found = "a directory with nothing mounted on it"
	case inspected.Err != nil && want.Kind == diskprobe.Block:
		return fmt.Errorf("identify the disk of local PersistentVolume %s: %w", v.Dir, inspected.Err)
	default:
		if err := localvolume.CheckDisk(v.PV, want, inspected.Identity, h.diskRecords); !errors.Is(err, localvolume.ErrOtherDisk) {
			return err
		}
		found = inspected.Identity.Describe()
	}
	return fmt.Errorf("local PersistentVolume %s was created for %s, but %s is %s: put the volume back; "+
		"or, to start the pod with whatever is there, which may be empty or another claim's data, annotate the PersistentVolume with %s=true",
		v.Dir, want.Describe(), v.HostPath, found, localvolume.AnnSkipIdentityCheck)
}

// leadsToVolume reports whether path is provably the disk of a local PersistentVolume.
func (h *Host) leadsToVolume(ctx context.Context, v *podvolumes.Volume, path string) bool {
	want, ok := localvolume.RecordedIdentity(v.PV)
	return ok && want.Compare(h.disks.Inspect(ctx, path).Identity) == diskprobe.Same
}
