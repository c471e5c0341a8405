// Package eviction protects the node from running out of memory, disk space or PIDs. It reports
// pressure conditions, reclaims unused resources and, as a last resort, evicts pods. It also evicts
// pods that exceed their ephemeral storage limits.
//
// It observes the host and its filesystems, and measures running pods only when necessary. To evict
// a pod, it records the reason in the pod's status and asks the pod's worker to kill it. The rules
// are those of the upstream eviction manager, with these exceptions:
//
//   - Missing stats never cause an eviction: a pod of unknown usage is retained.
//   - A pod is evicted only if it causes the shortage or holds a real share of it; see chooseVictim.
//   - The agent and its child programs give up memory before any pod.
//   - Outside a cluster, static pods are evicted like any other, unless their priority is critical.
//
// Without the last rule, a node that runs only static pods could never evict.
//
// A container's writable layer is rarely walked unless it has a limit. Such a layer delays no eviction,
// and is not overlooked by one.
//
// Goroutines: Run observes and evicts on a timer. A slow call to the runtime finishes in the background, for the
// next round, until Run returns. Conditions, Blocking, Problems and RecordOOMKill are safe for concurrent use.
package eviction

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/slowcall"
	"github.com/holdfast-dev/holdfast/internal/linux/child"
)

// machine provides the host's resource usage. Calls read current values and do not block.
type machine interface {
	// Free returns memory and PID usage.
	Free() (stats.NodeStats, error)
	// Filesystem returns the stats and device number of the filesystem that contains path.
	Filesystem(path string) (fs stats.FsStats, device uint64, err error)
}

// runtime is the container runtime. Calls have a timeout of their own, and return when their context is done.
type runtime interface {
	ImageFS(ctx context.Context) (*runtimeapi.ImageFsInfoResponse, error)
	// ContainerStats returns the usage of containers, including those that have exited.
	ContainerStats(ctx context.Context) ([]*runtimeapi.ContainerStats, error)
}

// cgroups reads pod cgroups.
type cgroups interface {
	// Usage returns a pod's working set in bytes and its number of processes.
	Usage(uid types.UID) (workingSet, processes uint64, err error)
	// WorkingSet returns the working set of all pods, in bytes.
	WorkingSet() (uint64, error)
}

// logDirs measures pod logs.
type logDirs interface {
	// LogUsage returns the disk usage of a pod's logs, by container. If ctx is done first, it
	// returns a partial result.
	LogUsage(ctx context.Context, pod *v1.Pod) (map[string]stats.FsStats, error)
}

// analyzer provides volume usage.
type analyzer interface {
	// Refresh measures those emptyDirs of pods whose stats are older than age, and waits for the
	// results until ctx is done.
	Refresh(ctx context.Context, age time.Duration, pods ...*v1.Pod)
	// RefreshSince does the same for the emptyDirs whose stats predate t, even if they are slow to measure.
	RefreshSince(ctx context.Context, t time.Time, pods ...*v1.Pod)
	// RefreshPersistent does the same for the claims and hostPath volumes whose stats predate t.
	RefreshPersistent(ctx context.Context, t time.Time, pods ...*v1.Pod)
	// Volumes returns the cached stats of a pod's volumes. It does not block.
	Volumes(pod *v1.Pod) []podvolumes.Measurement
}

// files provides the ephemeral storage that is in no volume, log or layer.
type files interface {
	// Refresh measures pods, and waits for the results at most until ctx is done.
	Refresh(ctx context.Context, pods ...*v1.Pod)
	// Usage returns the last measurement of a pod. It does not block.
	Usage(uid types.UID) ephemeral.Usage
}

// workers are the pod workers. Calls do not block.
type workers interface {
	Update(req lifecycle.Request)
	Snapshot() []lifecycle.Info
}

// statuses records why a pod was terminated. It does not block.
type statuses interface {
	SetKillReason(uid types.UID, reason, message string, disrupted bool)
}

// Config configures a Manager. Fields are required unless noted otherwise.
type Config struct {
	Policy Policy
	// SingleNode means that pods have no other node to run on; see Blocking and chooseVictim. Optional.
	SingleNode bool
	// SpareStaticPods exempts static pods, as upstream. In a cluster they may be the control plane. Optional.
	SpareStaticPods bool

	Dir     string // the kubelet's root directory, whose filesystem is nodefs
	Machine machine
	Runtime runtime
	Cgroups cgroups
	// PodMemory is the memory limit of all pods together, in bytes. 0 means all of the host's
	// memory.
	PodMemory int64
	Logs      logDirs
	Volumes   analyzer
	Files     files
	Workers   workers
	Statuses  statuses
	// RunningContainers returns the IDs of a pod's running containers. It must not block.
	RunningContainers func(uid types.UID) []string
	// ExitedContainers returns the names of a pod's exited containers, by ID. With Layers, their layers then count
	// during disk pressure. It must not block. Optional.
	ExitedContainers func(uid types.UID) map[string]string
	// Layers, if not nil, replaces the runtime's stats of writable layers.
	Layers layers

	// Images removes unused images and Containers removes exited containers. They may block, and
	// are called from one goroutine.
	Images, Containers func(ctx context.Context) error
	// IdleImage removes one image that a workload needs but no pod uses now, and reports whether there was one. It
	// is called like Images, if a pod would otherwise be evicted. Optional.
	IdleImage func(ctx context.Context) (removed bool, err error)
	// ReleaseMemory returns this process's unused memory to the kernel. Optional.
	ReleaseMemory func()
	// ThrottleMemory stops the growth of a pod that is evicted at a hard memory threshold. Optional.
	ThrottleMemory func(uid types.UID) error
	// Code is locked, and Kill sends SIGKILL to the processes of an evicted pod and returns them, only while the
	// host may be thrashing. Both are optional.
	Code codeLock
	Kill func(uid types.UID) (pids []int, err error)
	// LargestChild is [child.Largest]. Optional.
	LargestChild func() (child.Process, error)
	// Changed is called after Conditions or Blocking changes. It must not block.
	Changed func()
	// Known is closed once all running pods are known. Until then Run publishes conditions but evicts no
	// pod. It waits at most one Period, since a pod source may be down for long. Optional.
	Known <-chan struct{}

	Recorder record.EventRecorder
	Node     *v1.ObjectReference // the object of events
	Metrics  prometheus.Registerer
	Log      *slog.Logger

	Period              time.Duration // interval between observations; default 10s, as upstream
	Timeout             time.Duration // how long a round waits for a runtime call; default 5s
	CleanupTimeout      time.Duration // how long to wait, beyond the grace period, for an evicted pod to terminate; default 30s, as upstream
	CleanupPollInterval time.Duration // polling interval during that wait; default 1s, as upstream
}

func (c Config) withDefaults() Config {
	c.Period = cmp.Or(c.Period, 10*time.Second)
	c.Timeout = cmp.Or(c.Timeout, 5*time.Second)
	c.CleanupTimeout = cmp.Or(c.CleanupTimeout, 30*time.Second)
	c.CleanupPollInterval = cmp.Or(c.CleanupPollInterval, time.Second)
	return c
}

// A Manager monitors one node and evicts its pods.
type Manager struct {
	cfg       Config
	metrics   metrics
	oomKilled notify.Signal // notified by RecordOOMKill
	calls     *slowcall.Tracker

	// Owned by Run, without a lock.
	history    history
	lastSeen   observations // the previous round's readings
	loss       diskLoss
	crossingAt time.Time         // when a filling disk is expected to cross a threshold; zero if not soon
	mountsAt   time.Time         // when the runtime last reported mounts
	mounts     mounts            // the runtime's last report
	lastErrors map[string]string // last error of each failing source
	baselines  map[Signal]*baseline
	trends     map[Signal]map[string]volumeTrend // by persistentName
	largest    map[Signal]namedVolume            // see largestVolume
	evicted    map[types.UID]bool                // the evicted pods that still have a worker
	started    time.Time
	releasedAt time.Time // the last call of ReleaseMemory

	layerWaitBegan time.Time // when a ranking first waited for a layer in this episode of disk pressure

	codeLocked    bool   // lockCode has been called
	memoryFalling bool   // memory is expected to cross a threshold soon
	lastGrower    grower // the last workload that was found to exhaust memory

	mu struct {
		sync.Mutex
		conditions []v1.NodeConditionType
		blocking   []v1.NodeConditionType
		crossings  []crossing
		unrelieved map[Signal]string // why eviction cannot relieve a signal
		oomKills   []oomKill         // not yet handled by a round
		oomKillAt  time.Time
		oomProblem health.Problem // describes the last handled kill
	}
}

// New returns a Manager. Call Run to start it.
func New(cfg Config) *Manager {
	m := &Manager{
		cfg: cfg.withDefaults(), metrics: newMetrics(), oomKilled: notify.NewSignal(), lastErrors: map[string]string{},
		calls: slowcall.NewTracker(staleAfter / 2), evicted: map[types.UID]bool{},
		baselines: map[Signal]*baseline{}, trends: map[Signal]map[string]volumeTrend{}, largest: map[Signal]namedVolume{},
	}
	m.metrics.register(cfg.Metrics)
	return m
}

// Run evaluates the thresholds once per period, and immediately after an evicted pod has
// terminated, until ctx is done.
func (m *Manager) Run(ctx context.Context) error {
	defer m.calls.Close()
	m.started = time.Now()
	if m.cfg.Known != nil {
		m.evaluate(ctx)
		sleep(ctx, m.cfg.Period, m.cfg.Known)
	}
	for ctx.Err() == nil {
		victims := m.round(ctx)
		if len(victims) > 0 {
			m.waitForCleanup(ctx, victims)
		}
		m.unlockCode()
		if len(victims) == 0 {
			m.awaitRound(ctx)
		}
	}
	return nil
}

// sleep waits for d, or until it can receive from early. It reports whether all of d has elapsed.
func sleep(ctx context.Context, d time.Duration, early <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-early:
	case <-timer.C:
		return true
	}
	return false
}

// Conditions returns which of MemoryPressure, DiskPressure and PIDPressure the node has. The caller
// must not modify the result.
func (m *Manager) Conditions() []v1.NodeConditionType {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.conditions
}
