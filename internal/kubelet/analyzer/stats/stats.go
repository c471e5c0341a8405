// Package stats collects the resource usage of the node and its pods, containers and volumes into
// upstream's Summary, and derives the metrics endpoints from it.
//
// Requests are served from the last collection, in which every value has a timestamp. A request that
// finds it older than a few seconds triggers a new one; without requests there is one a minute. However
// many clients there are and however slow the runtime is, only one collection runs at a time, and a
// request waits for it only briefly. The CPU rate, usageNanoCores, is computed from two consecutive
// collections.
//
// Most stats are read directly from cgroups. The runtime or package layerstats provides the usage of layers,
// and the runtime everything for containers that run on another kernel, as with gVisor and Kata. Packages
// volumestats and podfiles provide the other disk usage. The pod list is the desired state, so a pod
// whose containers are down has volume stats until it has finished; a removed pod is listed while it runs.
// A read error affects only its own entry and is logged once and counted. Unknown values are omitted, never
// reported as 0, and so is a total with an unknown part. The cAdvisor metrics are read on demand, at most
// once per collection.
//
// Goroutines: Run collects. A slow call to the runtime finishes in the background, for the next collection,
// until Run returns. A published Collection is immutable, so all other methods are safe for concurrent use.
package stats

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/cadvisormetrics"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/slowcall"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// machine provides the host's resource and network usage. Calls read current values and do not
// block.
type machine interface {
	Free() (statsapi.NodeStats, error)
	Filesystem(path string) (fs statsapi.FsStats, device uint64, err error)
	// Interfaces returns the interfaces in a process's network namespace; 0 means the current process.
	Interfaces(process int) ([]cadvisormetrics.Interface, error)
	// DefaultInterface returns the interface of the host's default route, or "".
	DefaultInterface() string
	// BootTime returns when the host booted.
	BootTime() (time.Time, error)

	processes
	details
	devices
}

// runtime is the container runtime. Calls have a timeout of their own, and return when their context is done.
type runtime interface {
	ImageFS(ctx context.Context) (*runtimeapi.ImageFsInfoResponse, error)
	ContainerStats(ctx context.Context) ([]*runtimeapi.ContainerStats, error)
	SandboxNetwork(ctx context.Context, id string) (*runtimeapi.NetworkUsage, error)
	ImageOfSandbox(ctx context.Context, id string) (string, error)
}

// groups reads cgroups.
type groups interface {
	Read(group string, r *cgroupfs.Reading) error
	ReadDetails(group string, d *cgroupfs.Details) error
	Processes(group string) (ids []int, err error)
	OOMKills(group string) cgroupfs.Value
	DiskIO(group string, pids []int) (read, written cgroupfs.Value)
	Throttling(group string) (periods, throttled cgroupfs.Value)
}

// podGroups maps pods and containers to cgroup paths.
type podGroups interface {
	Group(pod *v1.Pod) string
	Container(podGroup, id string) string
	AllPods() string
}

// statuses provides the last known runtime status of a pod, also if its last inspection has failed.
type statuses interface {
	Get(uid types.UID) (*observed.Status, error)
}

// logs measures a pod's logs, by container name.
type logs interface {
	LogUsage(ctx context.Context, pod *v1.Pod) (map[string]statsapi.FsStats, error)
}

// volumes provides cached volume usage. It must not block.
type volumes interface {
	Volumes(pod *v1.Pod) []podvolumes.Measurement
}

// files provides the cached ephemeral storage that is in no volume, log or layer. It must not block.
type files interface {
	Usage(uid types.UID) ephemeral.Usage
}

// layers measures the layers of images and containers; see layerstats.Meter.
type layers interface {
	Update(ctx context.Context, running, exited map[string]bool, diskUsed uint64, timeout time.Duration) error
	Layer(container string) (statsapi.FsStats, bool)
	Total() (bytes, inodes uint64, ok bool)
}

const (
	// idlePeriod is the time between collections without requests. It is just over a minute, so that a
	// client that reads once a minute causes all collections.
	idlePeriod = 65 * time.Second
	// maxWait is how long a request waits for a collection before it is served from the previous one.
	maxWait = 2 * time.Second
	// maxLayerWait is how long a collection waits for the walks of layers.
	maxLayerWait = maxWait / 4
)

// Config configures a Collector. Fields are required unless noted otherwise.
type Config struct {
	Node      string
	Dir       string           // the kubelet's root directory, whose filesystem is nodefs
	Pods      func() []*v1.Pod // the desired pods; must not block
	Removed   func() []*v1.Pod // the pods that are being stopped after their removal; must not block; optional
	Statuses  statuses
	Groups    groups
	PodGroups podGroups
	Machine   machine
	Runtime   runtime
	// RuntimeSocket is the runtime's socket. The process listening on it is reported as the
	// "runtime" system container. Optional.
	RuntimeSocket string
	System        SystemCgroups // optional
	Logs          logs
	Volumes       volumes
	Files         files
	Layers        layers                // optional; replaces the runtime's stats of layers
	Events        events                // receives OOM kills that a container survives; optional
	Metrics       prometheus.Registerer // optional
	Log           *slog.Logger

	// MaxAge is how long a collection is served. The default, 8s, gives a client that polls every 10s
	// a new one each time.
	MaxAge time.Duration
	// Timeout is how long a collection waits for a call to the runtime, and for the calls about all
	// sandboxes together. The default is 5s.
	Timeout time.Duration
}

func (c Config) withDefaults() Config {
	c.MaxAge = cmp.Or(c.MaxAge, 8*time.Second)
	c.Timeout = cmp.Or(c.Timeout, 5*time.Second)
	return c
}

// A Collector collects the stats of one node.
type Collector struct {
	cfg    Config
	errors *prometheus.CounterVec

	last    atomic.Pointer[Collection]
	first   chan struct{}   // closed once last is set
	readers *notify.Readers // requests that wait for a new collection
	trigger notify.Signal
	calls   *slowcall.Tracker
	// knownImages has the image that the runtime has reported for each sandbox, by its ID.
	knownImages sync.Map

	// Run owns the fields below, and uses them without a lock.

	cpu map[string]cpuReading // by cgroup path or system container name
	// containers contains the stats that the runtime last reported, by container ID.
	containers map[string]*runtimeapi.ContainerStats
	// queried is the request that returned containers. It is zero after a failed request.
	queried query
	// runtimeDisks are the filesystems that the runtime last reported.
	runtimeDisks [2]disk
	// allLayers is the last complete total of Config.Layers, or nil.
	allLayers *statsapi.FsStats

	failures   map[failure]string  // the current collection's errors
	lastErrors map[failure]string  // the previous collection's errors
	ooms       map[string]oomCount // the current collection's counts, by container ID
	lastOOMs   map[string]oomCount // the previous collection's counts, by container ID

	started time.Time        // when the Collector was created
	boot    time.Time        // when the host booted
	host    network          // the host's network counters
	reading cgroupfs.Reading // a buffer that every read of a cgroup overwrites
	runtime process          // the container runtime's process
}

// Indexes of Collector.runtimeDisks.
const (
	imageDisk     = iota // the filesystem of images
	containerDisk        // the filesystem of writable layers
)

// disk is a filesystem used by the runtime.
type disk struct {
	path   string
	used   *uint64 // bytes, as reported by the runtime
	inodes *uint64
}

// cpuReading is a sample of cumulative CPU time.
type cpuReading struct {
	at    time.Time
	nanos uint64
}

// New returns a Collector. Call Run to start it.
func New(cfg Config) *Collector {
	c := &Collector{
		cfg: cfg.withDefaults(), first: make(chan struct{}), cpu: map[string]cpuReading{}, containers: map[string]*runtimeapi.ContainerStats{},
		started: time.Now(), readers: notify.NewReaders(maxWait), trigger: notify.NewSignal(), calls: slowcall.NewTracker(2 * idlePeriod),
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "holdfast_stats_errors_total", Help: "Errors reading stats for the Summary, by source",
		}, []string{"part"}),
	}
	if c.cfg.Metrics != nil {
		c.cfg.Metrics.MustRegister(c.errors, series{c})
	}
	return c
}

// Run collects until ctx is done.
func (c *Collector) Run(ctx context.Context) error {
	defer c.calls.Close()
	for {
		began := time.Now()
		collection := c.collect(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if c.last.Swap(collection) == nil {
			close(c.first)
		}
		c.readers.Updated()
		if !c.awaitNeed(ctx, began) {
			return nil
		}
	}
}

// awaitNeed waits until the next collection is needed. began is when the last collection started.
// awaitNeed reports whether ctx is still active.
func (c *Collector) awaitNeed(ctx context.Context, began time.Time) bool {
	if !retry.Sleep(ctx, time.Until(began.Add(c.cfg.MaxAge))) {
		return false
	}
	if c.readers.Skip() {
		// No request needs a collection yet.
		select {
		case <-c.readers.Waiting():
		case <-c.trigger:
		case <-time.After(time.Until(began.Add(idlePeriod))):
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

// Trigger requests a collection as soon as the last one has expired. It does not block.
func (c *Collector) Trigger() { c.trigger.Notify() }

// Last returns a current collection or, if that takes too long, the previous one. It waits for the
// first until ctx is done. The caller must not modify the result.
func (c *Collector) Last(ctx context.Context) (*Collection, error) {
	select {
	case <-c.first:
		return c.Latest(ctx), nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// Latest is like Last, but returns nil rather than wait for the first collection.
func (c *Collector) Latest(ctx context.Context) *Collection {
	c.readers.Read(ctx)
	return c.last.Load()
}

// A Collection is an immutable snapshot of the node's stats.
type Collection struct {
	Summary *statsapi.Summary
	// Failed reports whether the CPU or memory usage of the node, a pod or a container could not be read.
	Failed bool
	// Volumes holds the volume measurements of each pod, in the order of Summary.Pods.
	Volumes [][]podvolumes.Measurement

	activity map[string]resourcemetrics.Activity // the running pods' counters, by UID

	// Inputs for the cAdvisor metrics.
	pods      []podState // in the order of Summary.Pods
	host      network
	layers    string // a path on the filesystem of writable layers
	oomKilled []cadvisormetrics.Group

	// The bodies of the endpoints.
	full         encoded // the Summary
	cpuAndMemory encoded // the Summary with only CPU, memory and swap
	resource     encoded // /metrics/resource
	compact      encoded // /metrics/resource in the compact format
	cadvisor     encoded // /metrics/cadvisor
}

// A podState is what a collection knows of a pod beyond the Summary.
type podState struct {
	pod    *v1.Pod
	status *observed.Status
	group  string // the pod's cgroup
	// virtual holds, by ID, the runtime's stats of containers that have no processes on the host.
	virtual map[string]*cgroupfs.Reading
	network network
}

func (s *podState) name() string { return s.pod.Namespace + "/" + s.pod.Name }

// encoded is a response body that is encoded once, on first request.
type encoded struct {
	once sync.Once
	data []byte
	err  error
}
