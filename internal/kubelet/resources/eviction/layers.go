package eviction

import (
	"context"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
)

// limitLayerTimeout is how long a round waits for the measurement of the writable layers of pods that
// have a storage limit. If a measurement takes longer, a later round uses its result.
const limitLayerTimeout = time.Second

// maxLayerWait is how long one episode of disk pressure waits for fresh measurements. Slow walks that are out of
// step are never fresh together, so the ranking then uses the last known values.
const maxLayerWait = time.Minute

// layers measures writable layers on request, for a runtime that does not do so by itself.
type layers interface {
	// Refresh starts measuring the layers of containers, and waits for at most timeout.
	Refresh(ctx context.Context, containers []string, timeout time.Duration)
	// Layer returns the last measurement. It does not block.
	Layer(container string) (stats.FsStats, bool)
	// MeasuringSince returns when a running measurement began, or the zero time if none is running or
	// the last measurement failed or was too slow to use. It does not block.
	MeasuringSince(container string) time.Time
}

// refreshLayers measures the writable layers of pods, if Config.Layers is set, and waits for at most
// timeout. It reports whether the pods can be ranked: false means that a layer's usage is unknown but
// about to be known. A measurement that began more than staleAfter ago does not delay the ranking,
// because its result would be stale.
func (m *Manager) refreshLayers(ctx context.Context, pods []*v1.Pod, timeout time.Duration) (complete bool) {
	if m.cfg.Layers == nil {
		return true
	}
	var ids []string
	for _, pod := range pods {
		ids = append(ids, m.cfg.RunningContainers(pod.UID)...)
	}
	m.cfg.Layers.Refresh(ctx, ids, timeout)

	pending := slices.ContainsFunc(ids, func(id string) bool {
		if m.freshLayer(id) != nil {
			return false
		}
		walkBegan := m.cfg.Layers.MeasuringSince(id)
		return time.Since(walkBegan) < staleAfter
	})
	return !pending
}

// mayAwaitLayers reports whether a ranking may still wait for a measurement. The first call of an episode starts the wait.
func (m *Manager) mayAwaitLayers() bool {
	if m.layerWaitBegan.IsZero() {
		m.layerWaitBegan = time.Now()
	}
	return time.Since(m.layerWaitBegan) < maxLayerWait
}

// lastLayer returns the last known usage of a container's layer, however old, or nil.
func (m *Manager) lastLayer(id string) *stats.FsStats {
	layer, ok := m.cfg.Layers.Layer(id)
	if !ok {
		return nil
	}
	return &layer
}

// freshLayer returns the usage of a container's layer according to Config.Layers, or nil.
func (m *Manager) freshLayer(id string) *stats.FsStats {
	layer, ok := m.cfg.Layers.Layer(id)
	if !ok || time.Since(layer.Time.Time) >= staleAfter {
		return nil
	}
	return &layer
}

// addExitedLayers adds the layers of exited containers to the usage of their pods. Some of those containers cannot be
// removed without an eviction, such as a completed init container or the last run of a crash loop.
func (m *Manager) addExitedLayers(ctx context.Context, usages map[types.UID]podUsage) {
	if m.cfg.Layers == nil || m.cfg.ExitedContainers == nil {
		return
	}
	var ids []string
	for uid := range usages {
		ids = slices.AppendSeq(ids, maps.Keys(m.cfg.ExitedContainers(uid)))
	}
	m.cfg.Layers.Refresh(ctx, ids, m.cfg.Timeout)

	for uid, usage := range usages {
		usage.files = slices.Clone(usage.files)
		for id, name := range m.cfg.ExitedContainers(uid) {
			// An old measurement is valid, because the layer no longer changes.
			if layer, ok := m.cfg.Layers.Layer(id); ok {
				file := ephemeral.File{Name: "the filesystem of exited container " + name, Runtime: true}
				file.Bytes, file.Inodes = *layer.UsedBytes, *layer.InodesUsed
				usage.files = append(usage.files, file)
			}
		}
		usages[uid] = usage
	}
}
