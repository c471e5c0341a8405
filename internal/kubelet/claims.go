package kubelet

import (
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podclaims"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podworker"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/devices"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/dra"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// newClaimManager returns the manager of the pods' ResourceClaims.
func newClaimManager(e *env, changed *podTopic) (*dra.Manager, error) {
	return dra.New(dra.Config{
		Dir:        e.Dir,
		Node:       e.NodeName,
		Claims:     e.Client.ResourceClaims,
		Slices:     e.Client.ResourceSlices,
		Registered: e.nodeState.Registered(),
		InUse: func(uid types.UID) bool {
			users, known := e.podView.deviceUsers()
			// Until the users are known, any pod may be using its claims.
			return !known || users.Has(uid) || e.runtime.isRunning(uid)
		},
		Changed: changed.publish,
		Metrics: e.Metrics,
		Log:     e.logger("dra"),
	})
}

// runPlugins runs the plugin registry, and the connections to the drivers for dynamic resource
// allocation (DRA) that the registry finds.
func (k *Kubelet) runPlugins(ctx context.Context) error {
	return k.resources.claims.Run(ctx, k.volumes.plugins.Run)
}

// allDevices combines the devices of device plugins with those of ResourceClaims.
type allDevices struct {
	plugins *devices.Manager
	claims  *dra.Manager
}

// Container returns what a container's devices add to its configuration.
func (d allDevices) Container(ctx context.Context, pod *v1.Pod, c *v1.Container) (criconfig.DeviceAllocation, error) {
	claimed, err := d.claims.CDIDevices(ctx, pod, c)
	if err != nil {
		return criconfig.DeviceAllocation{}, err
	}
	// The device plugins must not allocate the extended resources that a claim provides.
	pod = podclaims.WithoutExtended(pod)
	allocation, err := d.plugins.Container(ctx, pod, criconfig.Container(pod, c.Name))
	allocation.CDIDevices = append(allocation.CDIDevices, claimed...)
	return allocation, err
}

// health returns the health of a container's devices.
func (d allDevices) health(pod *v1.Pod, container string) []v1.ResourceStatus {
	return slices.Concat(d.plugins.Health(pod.UID, container), d.claims.Health(pod, criconfig.Container(pod, container)))
}

// An unpreparingSyncer unprepares a pod's claims as the last step of its termination. The API sees
// the final phase only after that, and so cannot allocate a device that is still prepared.
//
// StopPods bypasses it: those pods start again with the same claims, and their driver is stopping too.
type unpreparingSyncer struct {
	podworker.Syncer
	claims *dra.Manager
}

func (s unpreparingSyncer) SyncTerminating(ctx context.Context, pod *v1.Pod, status *observed.Status, grace *int64) error {
	if err := s.Syncer.SyncTerminating(ctx, pod, status, grace); err != nil {
		return err
	}
	if err := s.claims.Unprepare(ctx, pod.UID); err != nil {
		return fmt.Errorf("unprepare dynamic resources: %w", err)
	}
	return nil
}
