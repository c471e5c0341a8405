// Package volumemanager mounts and unmounts the volumes of pods.
//
// It tracks a desired state, set by WaitForMount and Unmount, and an actual state, reconstructed
// from disk at startup and then updated by its own operations. It reconciles each pod
// independently, retries failures with backoff, and refreshes the content of ConfigMap, Secret,
// projected and downward API volumes while the pod runs.
//
// Volumes found at startup are left alone until a caller decides on their pod, so a restart neither
// mounts anything twice nor removes anything. If the API objects behind a volume are unavailable, a
// pod that already has the volume retains its content.
//
// Goroutines: Run schedules the work. It starts at most one goroutine per pod, and one per subPath
// being bound, so a hung mount blocks only its own pod; such a goroutine may outlive Run. A pod's
// goroutine sets up its CSI volumes concurrently, and waits for them. All methods are safe for concurrent use.
package volumemanager

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// mounter sets up and tears down volumes on the host. Its methods are idempotent.
type mounter interface {
	SetUp(ctx context.Context, v *podvolumes.Volume) (path string, err error)
	TearDown(ctx context.Context, uid types.UID, id podvolumes.ID) error
	// Mounted reports whether a volume is a mount point, or a raw block volume still has its device. It must not
	// wait for a device or a server.
	Mounted(uid types.UID, id podvolumes.ID) bool
}

// grower expands a mounted volume to v.GrowTo and updates its claim. It is idempotent.
type grower interface {
	Grow(ctx context.Context, v *podvolumes.Volume) error
}

// subPaths bind mounts subPaths for containers.
type subPaths interface {
	BindSubPath(ctx context.Context, s podvolumes.SubPath) (string, error)
	CleanSubPaths(ctx context.Context, uid types.UID) error
}

// podDirs lists and removes the pod directories on disk.
type podDirs interface {
	Found(ctx context.Context) ([]podvolumes.Found, error)
	Pods(ctx context.Context) ([]types.UID, error)
	RemovePod(ctx context.Context, uid types.UID) error
}

// objectCache caches a pod's API objects between Acquire and Release.
type objectCache interface {
	Acquire(pod *v1.Pod)
	Release(uid types.UID)
}

// recorder emits Kubernetes events. It must not block.
type recorder interface {
	Eventf(object runtime.Object, eventType, reason, format string, args ...any)
}

// nopRecorder discards events.
type nopRecorder struct{}

func (nopRecorder) Eventf(runtime.Object, string, string, string, ...any) {}

// Config configures a Manager.
type Config struct {
	Log      *slog.Logger
	Mounts   mounter
	Grower   grower // nil disables expansion
	SubPaths subPaths
	Dirs     podDirs
	Cache    objectCache
	Objects  podvolumes.Objects
	Events   recorder // receives the failures to update a mounted volume; optional
	// Host returns the host information that volume content may refer to. It must not block.
	Host func() podvolumes.Host

	// CheckHostPath serves the Manager's method of that name, and may hang. If it is nil, nothing is checked.
	CheckHostPath func(ctx context.Context, v *podvolumes.Volume, subPath string) error
	// StoresLabels reports whether the filesystem at path stores SELinux labels. Nil means none does.
	StoresLabels func(path string) (bool, error)

	// Reported reports whether the Node's status lists a volume as in use. An attachable volume is
	// set up only once it is listed, so that it cannot be detached while the pod uses it. Reported must
	// not block. If it is nil, no volume waits.
	Reported func(v1.UniqueVolumeName) bool
	// InUseChanged is called when the result of InUse changes. It must not block or call the
	// Manager.
	InUseChanged func()

	// Parallel is the number of pods reconciled concurrently. Default 16. A pod that takes more
	// than a few seconds does not count.
	Parallel int
	// Period is how often the content of a running pod's volumes is refreshed, in addition to when
	// its objects change. It is also the granularity of token renewal. Default 1m, as upstream.
	Period time.Duration
	// MaxRetry is the maximum backoff after failures. Default 1m.
	MaxRetry time.Duration
	// ResolveTimeout limits reading the API objects of one pod. Default 10s.
	ResolveTimeout time.Duration

	Metrics prometheus.Registerer // optional
}

func (c Config) withDefaults() Config {
	if c.Host == nil {
		c.Host = func() podvolumes.Host { return podvolumes.Host{} }
	}
	if c.Events == nil {
		c.Events = nopRecorder{}
	}
	if c.Reported == nil {
		c.Reported = func(v1.UniqueVolumeName) bool { return true }
	}
	if c.InUseChanged == nil {
		c.InUseChanged = func() {}
	}
	c.Parallel = cmp.Or(c.Parallel, 16)
	c.Period = cmp.Or(c.Period, time.Minute)
	c.MaxRetry = cmp.Or(c.MaxRetry, time.Minute)
	c.ResolveTimeout = cmp.Or(c.ResolveTimeout, 10*time.Second)
	return c
}

// A Manager mounts and unmounts the volumes of one node.
type Manager struct {
	cfg           Config
	metrics       metrics
	wake          notify.Signal // a pod is due
	reconstructed chan struct{} // closed by Run once the actual state is loaded
	hostPathCalls fscall.Tracker

	mu struct {
		sync.Mutex
		pods  map[types.UID]*podState
		inUse []v1.UniqueVolumeName // the result of InUse at the last call of InUseChanged
	}
}

// New returns a Manager. Call Run to start it.
func New(cfg Config) *Manager {
	m := &Manager{cfg: cfg.withDefaults(), metrics: newMetrics(), wake: notify.NewSignal(), reconstructed: make(chan struct{})}
	m.mu.pods = map[types.UID]*podState{}
	if m.cfg.Metrics != nil {
		m.cfg.Metrics.MustRegister(m.metrics.operations, m.metrics.reconstructed, m.metrics.reconstructErrors, collector{m})
	}
	return m
}
