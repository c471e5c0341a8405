package csi

import (
	"context"
	"errors"
	"fmt"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// Grow asks the driver to expand a published volume to v.GrowTo. It does nothing if the driver has
// no node expansion, or if the volume was expanded for another pod. The error matches
// podvolumes.ErrCannotGrow if the driver rejects the size, and podvolumes.ErrGrowsLater if it
// supports only offline expansion.
func (h *Host) Grow(ctx context.Context, v *podvolumes.Volume) error {
	vol := volume{v.CSI.Driver, v.CSI.Handle}
	unlock, err := h.lock(ctx, vol)
	if err != nil {
		return fmt.Errorf("wait for another operation on the volume: %w", err)
	}
	defer unlock()
	d, err := h.driver(vol.driver)
	if err != nil {
		return err
	}
	h.mu.Lock()
	grown := h.mu.grown[vol]
	h.mu.Unlock()
	if grown >= v.GrowTo {
		return nil
	}
	staging := ""
	if d.stages() {
		staging = h.layout.staging(vol, v.ID)
	}
	if err := h.expand(ctx, d, v, staging); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.grown[vol] = v.GrowTo
	return nil
}

// expand calls NodeExpandVolume.
func (h *Host) expand(ctx context.Context, d *driver, v *podvolumes.Volume, staging string) error {
	if !d.capabilities[spec.NodeServiceCapability_RPC_EXPAND_VOLUME] {
		return nil
	}
	secrets, err := h.secrets(ctx, v, v.CSI.ExpandSecret)
	if err != nil {
		return err
	}
	return classifyExpandError(h.call(ctx, d, "NodeExpandVolume", func(ctx context.Context, c spec.NodeClient) error {
		_, err := c.NodeExpandVolume(ctx, &spec.NodeExpandVolumeRequest{
			VolumeId: v.CSI.Handle, VolumePath: h.layout.target(v.PodUID, v.ID), StagingTargetPath: staging, VolumeCapability: d.capability(v),
			CapacityRange: &spec.CapacityRange{RequiredBytes: v.GrowTo}, Secrets: secrets,
		})
		return err
	}))
}

// classifyExpandError wraps an error of NodeExpandVolume with its meaning, by upstream's
// interpretation of the codes.
func classifyExpandError(err error) error {
	var e *callError
	if !errors.As(err, &e) {
		return err
	}
	switch e.s.Code() {
	case codes.InvalidArgument, codes.OutOfRange, codes.NotFound:
		return fmt.Errorf("%w: %w", err, podvolumes.ErrCannotGrow)
	case codes.FailedPrecondition:
		return fmt.Errorf("%w: %w", err, podvolumes.ErrGrowsLater)
	default:
		return err
	}
}
