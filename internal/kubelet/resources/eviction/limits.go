package eviction

import (
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// Values of the eviction_signal label for storage limits.
const (
	emptyDirLimit  = "emptydirfs.limit"
	podLimit       = "ephemeralpodfs.limit"
	containerLimit = "ephemeralcontainerfs.limit"
)

// evictOverLimits evicts every pod that exceeds an ephemeral storage limit.
func (m *Manager) evictOverLimits(ctx context.Context, l layout) []evicted {
	var limited []*v1.Pod
	for _, pod := range m.running() {
		if hasStorageLimit(pod) && !staticpod.IsCritical(pod) {
			limited = append(limited, pod)
		}
	}
	if len(limited) == 0 {
		return nil
	}

	layerLimited := slices.DeleteFunc(slices.Clone(limited), limitsOnlyVolumes)
	m.refreshLayers(ctx, layerLimited, limitLayerTimeout)
	containers, err := m.containers(ctx, m.freshLayer)
	m.logChange("containers", err)
	m.refresh(ctx, limited, time.Time{})

	var victims []evicted
	for _, pod := range limited {
		// Without the stats of layers the usage is a lower bound, which can still exceed a limit.
		usage, err := m.measureDisk(ctx, pod, containers[pod.UID])
		if err != nil || ctx.Err() != nil {
			continue
		}
		if signal, text := overLimit(pod, &usage, l); signal != "" {
			victim := m.evict(pod, eviction{signal: signal, grace: minGrace, message: text})
			victims = append(victims, victim)
		}
	}
	return victims
}

// hasStorageLimit reports whether a pod has an ephemeral storage or emptyDir limit.
func hasStorageLimit(pod *v1.Pod) bool {
	for i := range pod.Spec.Volumes {
		if podvolumes.DiskLimit(&pod.Spec.Volumes[i]) != nil {
			return true
		}
	}
	_, limited := podStorageLimit(pod)
	return limited
}

// limitsOnlyVolumes reports whether none of a pod's limits counts its writable layers.
func limitsOnlyVolumes(pod *v1.Pod) bool {
	_, limited := podStorageLimit(pod)
	return !limited
}

// podStorageLimit returns the ephemeral storage limit of a pod as a whole, and whether it has one.
func podStorageLimit(pod *v1.Pod) (resource.Quantity, bool) {
	limits := resourcehelper.PodLimits(pod, resourcehelper.PodResourcesOptions{})
	limit, ok := limits[v1.ResourceEphemeralStorage]
	return limit, ok
}

// overLimit returns the metric label and upstream's message for the first storage limit that a pod
// exceeds, or empty strings. The message for the pod's total also says what was large.
func overLimit(pod *v1.Pod, u *podUsage, l layout) (signal, text string) {
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if limit := podvolumes.DiskLimit(v); limit != nil && volumeUsage(u, v.Name) > limit.Value() {
			return emptyDirLimit, reason.EmptyDirExceeded(v.Name, limit)
		}
	}

	usedByContainer := map[string]int64{}
	for i := range u.Containers {
		c := &u.Containers[i]
		usedByContainer[c.Name] += usedBytes(c.Logs)
		if l.layersWithVolumes {
			usedByContainer[c.Name] += usedBytes(c.Rootfs)
		}
	}

	const local, layers = true, true // the total counts the usage on both filesystems
	all := u.items(v1.ResourceEphemeralStorage, local, layers)
	if limit, ok := podStorageLimit(pod); ok && sum(all) > limit.Value() {
		largest := describeItems(v1.ResourceEphemeralStorage, all)
		return podLimit, fmt.Sprintf("Pod ephemeral local storage usage exceeds the total limit of containers %s. %s", &limit, largest)
	}

	for i, c := range criconfig.Containers(pod) {
		if i < len(pod.Spec.InitContainers) && !criconfig.IsSidecar(c) {
			continue // As upstream, only the pod's limit bounds an init container.
		}
		if limit := c.Resources.Limits.StorageEphemeral(); !limit.IsZero() && usedByContainer[c.Name] > limit.Value() {
			return containerLimit, fmt.Sprintf("Container %s exceeded its local ephemeral storage limit %q. ", c.Name, limit)
		}
	}
	return "", ""
}

func volumeUsage(u *podUsage, name string) int64 {
	for i := range u.VolumeStats {
		if u.VolumeStats[i].Name == name {
			return value(u.VolumeStats[i].UsedBytes)
		}
	}
	return 0
}

func usedBytes(f *stats.FsStats) int64 {
	if f == nil {
		return 0
	}
	return value(f.UsedBytes)
}
