package volumeplugin

import (
	"context"
	"errors"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/fsgroup"
)

// SetGroup applies the volume's fsGroup to the tree at path, unless the policy is OnRootMismatch
// and the root already matches.
func (h *Host) SetGroup(ctx context.Context, path string, v *podvolumes.Volume) error {
	if v.FSPolicy == v1.FSGroupChangeOnRootMismatch && fsgroup.Has(path, *v.FSGroup) {
		return nil
	}
	return h.setGroup(ctx, path, v)
}

// setGroup applies the volume's fsGroup to the tree at path.
func (h *Host) setGroup(ctx context.Context, path string, v *podvolumes.Volume) error {
	result, err := fsgroup.Set(ctx, path, *v.FSGroup, func(files int64) { h.reportSlow(v, files) })
	if result.Refused > 0 {
		h.log.Warn("cannot apply fsGroup to some files of a volume",
			"podUID", v.PodUID, "volume", v.Name, "count", result.Refused, "err", errors.Join(result.Examples...))
	}
	return err
}

// reportSlow emits a pod event when applying an fsGroup takes long.
func (h *Host) reportSlow(v *podvolumes.Volume, files int64) {
	h.warnf(v, reason.VolumePermissionChangeInProgress,
		"changing the ownership of %s to fsGroup %d is taking long, %d files so far; fsGroupChangePolicy OnRootMismatch checks only the root directory",
		podvolumes.Describe(v.Name), *v.FSGroup, files)
}
