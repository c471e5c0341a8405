// Package volumehost routes each volume operation to its implementation: the CSI driver for CSI
// volumes, and the in-tree plugins for all others.
package volumehost

import (
	"context"
	"errors"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/csi"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumeplugin"
)

// A Host operates on volumes of every kind. It is safe for concurrent use. Operations that do not
// depend on the kind, such as subPath mounts, come from the embedded in-tree host.
type Host struct {
	*volumeplugin.Host
	csi *csi.Host
}

// New returns a Host that routes between inTree and csiHost.
func New(inTree *volumeplugin.Host, csiHost *csi.Host) *Host {
	return &Host{Host: inTree, csi: csiHost}
}

// SetUp creates or updates a volume and returns its host path.
func (h *Host) SetUp(ctx context.Context, v *podvolumes.Volume) (string, error) {
	if v.Kind == podvolumes.CSI {
		return h.csi.SetUp(ctx, v)
	}
	return h.Host.SetUp(ctx, v)
}

// Mounted reports whether a pod's volume is a mount point.
func (h *Host) Mounted(uid types.UID, id podvolumes.ID) bool {
	if id.Kind == podvolumes.CSI {
		return h.csi.Mounted(uid, id)
	}
	return h.Host.Mounted(uid, id)
}

// TearDown removes a volume from a pod.
func (h *Host) TearDown(ctx context.Context, uid types.UID, id podvolumes.ID) error {
	if id.Kind == podvolumes.CSI {
		return h.csi.TearDown(ctx, uid, id)
	}
	return h.Host.TearDown(ctx, uid, id)
}

// Grow expands a volume to the size of its PersistentVolume.
func (h *Host) Grow(ctx context.Context, v *podvolumes.Volume) error {
	if v.Kind == podvolumes.CSI {
		return h.csi.Grow(ctx, v)
	}
	return h.Host.Grow(ctx, v)
}

// Found returns every volume on the node's disk.
func (h *Host) Found(ctx context.Context) ([]podvolumes.Found, error) {
	found, err := h.Host.Found(ctx)
	for i, f := range found {
		if f.Kind == podvolumes.CSI {
			found[i] = h.csi.Found(f)
		}
	}
	return found, err
}

// Measure returns the usage of the volume at path: from its CSI driver if that reports stats, and
// otherwise from the filesystem.
func (h *Host) Measure(ctx context.Context, path string) (podvolumes.Usage, error) {
	if usage, err := h.csi.Measure(ctx, path); !errors.Is(err, csi.ErrNoStats) {
		return usage, err
	}
	return h.Host.Measure(ctx, path)
}
