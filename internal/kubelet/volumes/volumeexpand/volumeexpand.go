// Package volumeexpand performs the node's part of volume expansion: it grows the filesystem of a
// mounted volume and records the result in the claim's status.
//
// As upstream, status.allocatedResourceStatuses says whether the controller or the node acts next;
// podvolumes.Resolve reads it. There is no other state, so an interrupted expansion starts again
// after a restart.
//
// The package starts no goroutines, and an Expander is safe for concurrent use.
package volumeexpand

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// timeout limits the expansion of one volume.
const timeout = 10 * time.Minute

// Config configures an Expander. All fields are required.
type Config struct {
	// Grow expands a mounted volume to v.GrowTo. It must be idempotent. Its errors are recorded in
	// the claim. After podvolumes.ErrCannotGrow, the claim waits for a different size. After
	// podvolumes.ErrGrowsLater, Expander.Grow returns nil and the next mount expands the volume.
	Grow   func(ctx context.Context, v *podvolumes.Volume) error
	Claims func(namespace string) kubeapi.PersistentVolumeClaims
	Events record.EventRecorder
	Log    *slog.Logger
}

// An Expander expands volumes.
type Expander struct{ cfg Config }

// New returns an Expander.
func New(cfg Config) *Expander { return &Expander{cfg} }

// Grow expands a volume to v.GrowTo and updates its claim. After an error the caller should retry,
// with the claim as it is by then.
func (e *Expander) Grow(ctx context.Context, v *podvolumes.Volume) error {
	if v.ClaimedSize() >= v.GrowTo {
		return e.catchUp(ctx, v)
	}
	if v.ReadOnly {
		e.eventf(v, v1.EventTypeWarning, reason.FileSystemResizeFailed, "volume %s cannot grow while pod %s mounts it read-only", v.PV.Name, v.Pod)
		return nil
	}

	claim := v.Claim
	if next := markInProgress(claim); next != nil {
		var err error
		claim, err = e.patch(ctx, claim, next)
		if err != nil {
			return fmt.Errorf("grow %s: %w", podvolumes.Describe(v.Name), err)
		}
	}

	size := v.PV.Spec.Capacity[v1.ResourceStorage]
	log := e.cfg.Log.With("podUID", v.PodUID, "volume", v.PV.Name)
	growCtx, cancel := context.WithTimeout(ctx, timeout)
	growErr := e.cfg.Grow(growCtx, v)
	cancel()
	switch {
	case growErr == nil:
		if _, err := e.patch(ctx, claim, markFinished(claim, size)); err != nil {
			return fmt.Errorf("grow %s: %w", podvolumes.Describe(v.Name), err)
		}
		log.Info("expanded volume", "bytes", size.Value())
		e.eventf(v, v1.EventTypeNormal, reason.FileSystemResizeSuccessful, "volume %s has grown to %s", v.PV.Name, size.String())
		return nil
	case ctx.Err() != nil:
		return growErr // cancellation is not a failure to record
	}

	e.eventf(v, v1.EventTypeWarning, reason.VolumeResizeFailed, "volume %s cannot grow to %s: %v", v.PV.Name, size.String(), growErr)
	if v.GrowthOptional {
		return growErr // No resizer would remove a failure from the claim's status.
	}

	later := errors.Is(growErr, podvolumes.ErrGrowsLater)
	infeasible := errors.Is(growErr, podvolumes.ErrCannotGrow) || !later && isSuperseded(claim)
	_, err := e.patch(ctx, claim, markFailed(claim, growErr, infeasible, time.Now()))
	if later && err == nil {
		log.Info("deferring volume expansion until the next mount", "err", growErr)
		return nil
	}
	return fmt.Errorf("grow %s: %w", podvolumes.Describe(v.Name), errors.Join(growErr, err))
}

// catchUp expands a shared volume whose claim another node has already updated. It leaves the claim
// unchanged, because no node could tell when to remove a failure from its status.
func (e *Expander) catchUp(ctx context.Context, v *podvolumes.Volume) error {
	growCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := e.cfg.Grow(growCtx, v)
	switch {
	case err == nil:
		e.cfg.Log.Info("expanded volume", "podUID", v.PodUID, "volume", v.PV.Name, "bytes", v.GrowTo)
		return nil
	case ctx.Err() != nil:
		return err
	}

	e.eventf(v, v1.EventTypeWarning, reason.VolumeResizeFailed, "volume %s cannot grow to %s: %v", v.PV.Name, resource.NewQuantity(v.GrowTo, resource.BinarySI), err)
	if errors.Is(err, podvolumes.ErrGrowsLater) {
		return nil
	}
	return fmt.Errorf("grow %s: %w", podvolumes.Describe(v.Name), err)
}

// eventf emits an event on the volume's pod and on its claim.
func (e *Expander) eventf(v *podvolumes.Volume, eventType, why, format string, args ...any) {
	e.cfg.Events.Eventf(podvolumes.PodReference(v.Pod, v.PodUID), eventType, why, format, args...)
	e.cfg.Events.Eventf(v.Claim, eventType, why, format, args...)
}

// patch updates a claim's status and returns the updated claim. A concurrent modification is an
// error; the next attempt starts from the newer claim.
func (e *Expander) patch(ctx context.Context, before, after *v1.PersistentVolumeClaim) (*v1.PersistentVolumeClaim, error) {
	data, err := patchOf(before, after)
	if err != nil {
		return nil, fmt.Errorf("create the patch for claim %s/%s: %w", before.Namespace, before.Name, err)
	}
	claim, err := e.cfg.Claims(before.Namespace).Patch(ctx, before.Name, types.StrategicMergePatchType, data, metav1.PatchOptions{}, "status")
	if err != nil {
		return nil, fmt.Errorf("update the status of claim %s/%s: %w", before.Namespace, before.Name, err)
	}
	return claim, nil
}
