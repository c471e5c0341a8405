package kubelet

import (
	"context"
	"runtime/debug"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/logrotate"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/imagegc"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/eviction"
	"github.com/holdfast-dev/holdfast/internal/linux/child"
)

// reclaimGroup prevents the node from running out of disk space, memory and process IDs.
type reclaimGroup struct {
	images    *imagegc.Collector
	logs      *logrotate.Rotator
	evictions *eviction.Manager
}

func newReclaimGroup(e *env, resources *resourceGroup, pods *podGroup, analyzer *analyzerGroup) *reclaimGroup {
	images := imagegc.New(imagegc.Config{
		Policy:        e.ImageGC,
		Runtime:       e.runtime.client,
		Space:         e.runtime.imageSpace,
		DesiredImages: pods.desiredImages,
		Listed: func(images []*runtimeapi.Image, at time.Time) {
			if err := pods.pullRecords.Prune(images, at); err != nil {
				e.Log.Warn("cannot prune image pull records", "err", err)
			}
		},
		Node:    e.nodeInfo.Reference(),
		Events:  e.events,
		Metrics: e.Metrics,
		Log:     e.logger("imagegc"),
	})

	logs := logrotate.New(logrotate.Config{
		Policy:      e.LogRotation,
		Runtime:     e.runtime.client,
		Containers:  e.runtime.runningContainers,
		Changed:     e.runtime.inspected,
		WatchWrites: true,
		Reader:      pods.dirs,
		Writer:      pods.dirs,
		Log:         e.logger("logrotate"),
	})

	// On a single node, a pod that reads large files would otherwise be evicted and hold up all others.
	machine := e.host()
	machine.OmitSpareCache = e.PressureTaints

	evictionConfig := eviction.Config{
		Policy:            e.Eviction,
		SingleNode:        e.PressureTaints,
		Dir:               e.Dir,
		Machine:           machine,
		Runtime:           e.runtime.client,
		Cgroups:           resources.cgroups,
		PodMemory:         resources.cgroups.AllocatableMemory(),
		Logs:              pods.dirs,
		Volumes:           analyzer.volumeStats,
		Files:             analyzer.podFiles,
		RunningContainers: e.runtime.runningContainerIDs,
		Workers:           pods.workers,
		Statuses:          pods.statuses,
		Known:             pods.loop.Synced(),
		Images:            images.DeleteUnused,
		Containers:        func(ctx context.Context) error { return pods.syncer.RemoveFinished(ctx, pods.removable()) },
		ReleaseMemory:     debug.FreeOSMemory,
		LargestChild:      child.Largest,
		Changed:           e.nodeState.Trigger,
		Node:              e.nodeInfo.Reference(),
		Recorder:          e.events,
		Metrics:           e.Metrics,
		Log:               e.logger("eviction"),
	}
	if analyzer.layers != nil {
		evictionConfig.Layers = analyzer.layers
	}
	evictions := eviction.New(evictionConfig)
	return &reclaimGroup{images: images, logs: logs, evictions: evictions}
}
