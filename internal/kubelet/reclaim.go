package kubelet

import (
	"context"
	"errors"
	"runtime/debug"
	"time"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/logrotate"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/imagegc"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/eviction"
	"github.com/holdfast-dev/holdfast/internal/linux/child"
	"github.com/holdfast-dev/holdfast/internal/linux/codelock"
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

	machine := e.host()
	machine.MemoryModel = e.MemoryModel
	machine.Unswappable = resources.cgroups.UnswappableMemory

	evictionConfig := eviction.Config{
		Policy:            e.Eviction,
		SingleNode:        e.PressureTaints,
		SpareStaticPods:   !e.PressureTaints && !e.noAPI,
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
		IdleImage:         images.DeleteIdle,
		Containers:        func(ctx context.Context) error { return removeDeadContainers(ctx, e, pods) },
		ReleaseMemory:     debug.FreeOSMemory,
		Kill:              resources.cgroups.Kill,
		LargestChild:      child.Largest,
		Changed:           e.nodeState.Trigger,
		Node:              e.nodeInfo.Reference(),
		Recorder:          e.events,
		Metrics:           e.Metrics,
		Log:               e.logger("eviction"),
	}
	if executable, err := codelock.Find(); err != nil {
		evictionConfig.Log.Warn("evictions may be slow while the host thrashes", "err", err)
	} else {
		evictionConfig.Code = executable
	}
	if analyzer.layers != nil {
		evictionConfig.Layers = analyzer.layers
	}
	if evictionConfig.SingleNode {
		evictionConfig.ExitedContainers = e.runtime.exitedContainers
		evictionConfig.ThrottleMemory = resources.cgroups.ThrottleMemory
	}
	evictions := eviction.New(evictionConfig)
	if evictionConfig.SingleNode {
		analyzer.systemOOM.OnHostKill = evictions.RecordOOMKill
	}
	return &reclaimGroup{images: images, logs: logs, evictions: evictions}
}

// removeDeadContainers frees disk space. As upstream, it removes the containers of finished pods.
//
// A single node cannot move its pods, so it also removes the previous runs of restarted containers. It retains
// small logs, which are usually the only copy and would free little.
func removeDeadContainers(ctx context.Context, e *env, pods *podGroup) error {
	singleNode := e.PressureTaints
	var errs []error
	for _, pod := range pods.removable() {
		retainLogs := singleNode && pods.hasSmallLogs(ctx, pod)
		errs = append(errs, pods.syncer.RemoveFinished(ctx, pod, retainLogs))
	}
	if singleNode {
		for _, pod := range pods.loop.Specs() {
			if status, err := e.runtime.cache.Get(pod.UID); err == nil && status != nil {
				errs = append(errs, pods.syncer.RemoveRestarted(ctx, status))
			}
		}
	}
	if e.CollectGarbage != nil {
		errs = append(errs, e.CollectGarbage(ctx))
	}
	return errors.Join(errs...)
}

// maxRetainedLogs is the size, in bytes, up to which a finished pod's logs survive disk pressure. It is that of
// one log file by default.
const maxRetainedLogs = 10 << 20

func (g *podGroup) hasSmallLogs(ctx context.Context, pod *v1.Pod) bool {
	logs, err := g.dirs.LogUsage(ctx, pod)
	if err != nil {
		return false
	}
	var total uint64
	for _, usage := range logs {
		total += ptr.Deref(usage.UsedBytes, 0)
	}
	return total <= maxRetainedLogs
}
