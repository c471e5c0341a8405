package handover

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/allocation"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/checksum"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// The upstream kubelet's records of the resources that it has admitted for each pod, and of those
// that it has applied to the containers.
const (
	allocatedFile = "allocated_pods_state"
	actuatedFile  = "actuated_pods_state"
)

// Resizes maintains the upstream kubelet's records of pod resources. Holdfast itself gets these from
// the pods' status and from the runtime.
//
// With outdated records, upstream would repeat a resize, which may restart a container. So Resizes
// removes the records while Holdfast runs.
//
// Without records, upstream assumes that every resize is complete. It never applies such a resize, and
// rejects a running pod whose resize does not fit. So Resizes writes the records whenever Holdfast
// stops, because a pod can be resized before the next kubelet starts.
type Resizes struct {
	Root string
	// Synced is closed once Pods is complete.
	Synced <-chan struct{}
	// Pods returns the node's pods, with their allocated resources and latest status.
	Pods func() []*v1.Pod
	Log  *slog.Logger
}

// Run returns nil once ctx is done and it has written the records. It must stop after the kubelet.
func (r Resizes) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil // the records are still valid
	case <-r.Synced:
	}
	for _, name := range []string{allocatedFile, actuatedFile} {
		if err := os.Remove(filepath.Join(r.Root, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			r.Log.Warn("cannot remove the upstream kubelet's record of pod resources", "err", err)
		}
	}
	<-ctx.Done()
	if err := r.save(); err != nil {
		r.Log.Warn("cannot record pod resources for the upstream kubelet", "err", err)
	}
	return nil
}

// podResources is a pod's entry in a record.
type podResources struct {
	ContainerResources map[string]v1.ResourceRequirements
	PodLevelResources  *v1.ResourceRequirements
}

func (r Resizes) save() error {
	allocated := map[types.UID]podResources{}
	actuated := map[types.UID]podResources{}
	for _, pod := range r.Pods() {
		if staticpod.IsStatic(pod) {
			continue // A static pod is never resized.
		}
		applied := pod
		if hasCondition(pod, v1.PodResizeInProgress) {
			applied = allocation.FromStatus(pod)
		}
		allocated[pod.UID] = resourcesOf(pod)
		actuated[pod.UID] = resourcesOf(applied).withInheritedLimits()
	}

	if err := writeRecord(filepath.Join(r.Root, allocatedFile), allocated); err != nil {
		return err
	}
	return writeRecord(filepath.Join(r.Root, actuatedFile), actuated)
}

func hasCondition(pod *v1.Pod, kind v1.PodConditionType) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c v1.PodCondition) bool { return c.Type == kind })
}

func resourcesOf(pod *v1.Pod) podResources {
	r := podResources{ContainerResources: map[string]v1.ResourceRequirements{}, PodLevelResources: pod.Spec.Resources}
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		r.ContainerResources[c.Name] = c.Resources
	}
	return r
}

// withInheritedLimits gives each container the pod's limits of CPU and memory unless it has its own, as upstream
// records them once it has applied them. Without them, upstream reports a resize in progress for good.
func (r podResources) withInheritedLimits() podResources {
	if r.PodLevelResources == nil {
		return r
	}
	containers := map[string]v1.ResourceRequirements{}
	for container, own := range r.ContainerResources {
		limits := v1.ResourceList{}
		maps.Copy(limits, own.Limits)
		for _, name := range []v1.ResourceName{v1.ResourceCPU, v1.ResourceMemory} {
			if limit, ok := r.PodLevelResources.Limits[name]; ok && limits.Name(name, "").IsZero() {
				limits[name] = limit
			}
		}
		own.Limits = limits
		containers[container] = own
	}
	r.ContainerResources = containers
	return r
}

// writeRecord writes upstream's format: the entries as a JSON string, and a checksum of its dump.
func writeRecord(path string, entries map[types.UID]podResources) error {
	data, err := json.Marshal(map[string]any{"entries": entries})
	if err != nil {
		return err
	}
	content, err := json.Marshal(map[string]any{"data": string(data), "checksum": checksum.Of(string(data))})
	if err != nil {
		return err
	}
	return atomicfile.Write(path, content, 0o600)
}
