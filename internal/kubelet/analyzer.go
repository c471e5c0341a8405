package kubelet

import (
	"path/filepath"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/layerstats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/podfiles"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/stats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/systemoom"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/volumestats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/walks"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumehost"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumemanager"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumeplugin"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// analyzerGroup measures the resource usage of the node, its pods and their volumes.
type analyzerGroup struct {
	volumeStats *volumestats.Analyzer
	podFiles    *podfiles.Meter
	layers      *layerstats.Meter // nil if the runtime measures layers by itself
	stats       *stats.Collector
	systemOOM   *systemoom.Watcher
}

func newAnalyzerGroup(e *env, objects *objectGroup, resources *resourceGroup, volumes *volumeGroup, pods *podGroup) (*analyzerGroup, error) {
	cgroups, err := cgroupfs.New()
	if err != nil {
		return nil, err
	}

	scheduler := new(walks.Scheduler)
	inTree := volumeplugin.New(volumeplugin.Config{Dir: e.Dir, ScheduleWalk: scheduler.Volume, Log: e.logger("volumeplugin")})
	volumeStats := volumestats.New(volumestats.Config{
		Pods:        pods.loop.Specs,
		Paths:       volumePaths{volumes.manager},
		Measurer:    volumehost.New(inTree, volumes.csi),
		ExpireWalks: scheduler.Expire,
		ClaimSize:   objects.provisionedSize,
		Period:      e.VolumeStatsPeriod,
		File:        filepath.Join(e.Dir, "volume-stats.json"),
		Events:      e.events,
		Metrics:     e.Metrics,
		Log:         e.logger("volumestats"),
	})
	pods.changed.subscribe(volumeStats.Trigger)

	podFiles := podfiles.New(podfiles.Config{
		Dir:      e.Dir,
		Pods:     pods.loop.Specs,
		Statuses: e.runtime.cache,
		Runtime:  e.runtime.client,
		Walks:    scheduler,
		Processes: func(pod *v1.Pod, id string) ([]int, error) {
			return cgroups.Processes(resources.cgroups.Container(resources.cgroups.Group(pod), id))
		},
		Log: e.logger("podfiles"),
	})

	statsConfig := stats.Config{
		Node:          e.NodeName,
		Dir:           e.Dir,
		Machine:       e.host(),
		Runtime:       e.runtime.client,
		RuntimeSocket: strings.TrimPrefix(e.RuntimeEndpoint, "unix://"),
		System:        stats.SystemCgroups{Kubelet: e.KubeletCgroup, Runtime: e.RuntimeCgroup, Misc: e.SystemCgroup},
		Statuses:      e.runtime.cache,
		Pods:          pods.loop.Pods,
		Removed:       pods.beingRemoved,
		Groups:        cgroups,
		PodGroups:     resources.cgroups,
		Logs:          pods.dirs,
		Volumes:       volumeStats,
		Files:         podFiles,
		Events:        e.events,
		Metrics:       e.Metrics,
		Log:           e.logger("stats"),
	}
	var layers *layerstats.Meter
	if e.Snapshotter != nil {
		layers = layerstats.New(e.Snapshotter(e.runtime.conn), scheduler, e.logger("layerstats"))
		statsConfig.Layers = layers
	}
	collector := stats.New(statsConfig)
	systemOOM := &systemoom.Watcher{
		Recorder:   e.events,
		Node:       e.nodeInfo.Reference(),
		PodsCgroup: e.CgroupParent,
		OnFollow:   pods.journal.ExpectOOMKills,
		OnKill: func(cgroup string) {
			e.runtime.oomVictims.Add(cgroup)
			pods.journal.RecordOOMKill(cgroup)
			collector.Trigger()
		},
		Log: e.logger("systemoom"),
	}
	return &analyzerGroup{volumeStats: volumeStats, podFiles: podFiles, layers: layers, stats: collector, systemOOM: systemOOM}, nil
}

// beingRemoved returns the pods that their source has removed, and whose containers have yet to stop.
func (g *podGroup) beingRemoved() (pods []*v1.Pod) {
	for _, info := range g.workers.Snapshot() {
		if info.Removed && info.Pod != nil && info.State < lifecycle.Terminated {
			pods = append(pods, info.Pod)
		}
	}
	return pods
}

// volumePaths provides the paths of both filesystem and block volumes.
type volumePaths struct{ *volumemanager.Manager }

// Paths returns the host paths of a pod's volumes, by volume name.
func (p volumePaths) Paths(uid types.UID) map[string]string {
	paths := p.Manager.Paths(uid)
	for name, device := range p.Devices(uid) {
		paths[name] = device.Path
	}
	return paths
}
