// Package podsync performs the steps of a pod worker: it makes a pod's containers match its spec,
// stops them, and releases their resources.
//
// It reads the pod, the status passed by the worker and the objects that the pod references. It
// writes to the runtime, the pod's directory and cgroup, the volume manager and the status manager,
// and emits events. The pure function plan (plan.go) decides what to do, and apply.go does it.
//
// Calls for different pods may be concurrent; calls for one pod may not, which package podworker
// guarantees. Every call returns soon after its context is cancelled and undoes nothing. The only
// goroutines are one per container being stopped and one per preStop hook, and they exit before the
// call returns.
package podsync

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/allocation"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podconn"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// runtime is the container runtime. Stopping or removing something that does not exist is not an
// error, and a stop blocks until it is complete.
type runtime interface {
	sandboxes
	containers
	images
}

type sandboxes interface {
	RunSandbox(ctx context.Context, config *runtimeapi.PodSandboxConfig, handler string) (id string, err error)
	StopSandbox(ctx context.Context, id string) error
	RemoveSandbox(ctx context.Context, id string) error
	Inspect(ctx context.Context, uid types.UID) (*observed.Status, error)
}

type containers interface {
	CreateContainer(ctx context.Context, sandboxID string, config *runtimeapi.ContainerConfig, sandbox *runtimeapi.PodSandboxConfig) (id string, err error)
	StartContainer(ctx context.Context, id string) error
	StopContainer(ctx context.Context, id string, grace time.Duration) error
	RemoveContainer(ctx context.Context, id string) error
	ExecSync(ctx context.Context, id string, cmd []string, timeout time.Duration) (stdout, stderr []byte, exitCode int32, err error)
	resizable
}

type resizable interface {
	// UpdateResources changes the resources of a running container.
	UpdateResources(ctx context.Context, id string, resources *runtimeapi.LinuxContainerResources) error
	// MemoryUsage returns a running container's memory usage in bytes.
	MemoryUsage(ctx context.Context, id string) (uint64, error)
}

type images interface {
	// Image returns nil and no error if the image is not present.
	Image(ctx context.Context, ref string) (*runtimeapi.Image, error)
	Pull(ctx context.Context, ref string, auth *runtimeapi.AuthConfig, sandbox *runtimeapi.PodSandboxConfig) (imageRef string, err error)
}

// volumes mounts and unmounts a pod's volumes.
type volumes interface {
	// WaitForMount blocks until all volumes of the pod are ready. If ctx is done first, the error
	// names what is missing.
	WaitForMount(ctx context.Context, pod *v1.Pod) error
	// Paths returns the host paths of the pod's volumes, by name.
	Paths(uid types.UID) map[string]string
	// CheckHostPath returns an error if a container must not start with a volume or its subPath now, because a
	// disk or a device of the host has gone.
	CheckHostPath(ctx context.Context, uid types.UID, volume, subPath string) error
	// ReadOnly reports whether a volume is read-only regardless of its mounts.
	ReadOnly(uid types.UID, volume string) bool
	// Relabel reports whether a volume from outside the pod must get the pod's SELinux label.
	Relabel(uid types.UID, volume string) (bool, error)
	// Groups returns the supplemental groups that the pod's volumes give to its containers.
	Groups(uid types.UID) []int64
	// Devices returns the pod's block volumes, by name.
	Devices(uid types.UID) map[string]podvolumes.Device
	// SubPath returns a path that is pinned to the requested subpath of a mounted volume, whatever
	// symlinks the volume contains. It creates a missing directory.
	SubPath(ctx context.Context, part podvolumes.SubPath) (path string, err error)
	// Unmount blocks until all volumes and subpaths of the pod are unmounted.
	Unmount(ctx context.Context, uid types.UID) error
}

// statuses is the status manager, which computes a pod's status from an observation and sends it to
// the API server. waits is keyed by container name.
type statuses interface {
	Get(uid types.UID) (v1.PodStatus, bool)
	Report(pod *v1.Pod, status *observed.Status, waits map[string]reason.Wait) v1.PodStatus
	// ReportInterim reports an observation made during a sync, in which the sync itself may have caused
	// containers to exit.
	ReportInterim(pod *v1.Pod, status *observed.Status, waits map[string]reason.Wait)
	// SetProgress records the resize in progress for the next Report; nil for none.
	SetProgress(uid types.UID, progress *allocation.Progress)
}

// Cgroups creates and removes pod cgroups.
type Cgroups interface {
	// Ensure creates or updates the pod's cgroup with the pod's limits, and returns its name for
	// the runtime. It keeps the cgroup's memory limit while CheckMemoryLimit fails.
	Ensure(ctx context.Context, pod *v1.Pod) (parent string, err error)
	// CheckMemoryLimit reports whether the pod's memory limit is lower than its cgroup's. It fails if the
	// pod's usage does not fit into that limit.
	CheckMemoryLimit(pod *v1.Pod) (lower bool, err error)
	// ContainerUsage returns a running container's memory usage without the clean page cache, or false if that is unknown.
	ContainerUsage(pod *v1.Pod, containerID string) (uint64, bool)
	// SwapUsage returns the bytes that a running container has in swap, or 0 if they are unknown.
	SwapUsage(pod *v1.Pod, containerID string) uint64
	// Destroy kills any remaining processes of a stopped pod and removes its cgroups.
	Destroy(ctx context.Context, uid types.UID) error
}

// objects reads the API objects that pods reference. For a missing object the error satisfies
// apierrors.IsNotFound.
type objects interface {
	GetConfigMap(ctx context.Context, namespace, name string) (*v1.ConfigMap, error)
	GetSecret(ctx context.Context, namespace, name string) (*v1.Secret, error)
	GetRuntimeClass(ctx context.Context, name string) (*nodev1.RuntimeClass, error)
}

// users allocates ID ranges for user namespaces and persists them in the pod's directory.
type users interface {
	Allocate(ctx context.Context, uid types.UID) (criconfig.UserIDs, error)
}

// dirs manages a pod's files on disk.
type dirs interface {
	hostFiles
	logFiles
	interruptions
	// ReadIn reads a regular file of at most limit bytes, without following symlinks out of dir. A
	// missing file is fs.ErrNotExist.
	ReadIn(dir, name string, limit int64) ([]byte, error)
}

type hostFiles interface {
	// Create creates the pod's directory.
	Create(uid types.UID) error
	NodeHosts() ([]byte, error)
	WriteHosts(uid types.UID, content []byte) (path string, err error)
	// TerminationLog creates an empty, world-writable file.
	TerminationLog(uid types.UID, container string, attempt int32) (path string, err error)
	// HasStaleMounts reports whether a running container's mounts lead into a former pod directory.
	HasStaleMounts(uid types.UID, c *observed.ContainerStatus) bool
}

// interruptions records which exits the node causes for its own reasons. Those exits are no result.
type interruptions interface {
	// MarkInterrupted announces the stop of the containers that run in status.
	MarkInterrupted(status *observed.Status) error
	// MarkSignalled makes the interruption of a container final, if one was announced.
	MarkSignalled(uid types.UID, containerID string) error
	// ClearUnusedMarks withdraws the announcement for the running containers that got no signal.
	ClearUnusedMarks(status *observed.Status) error
}

type logFiles interface {
	// CreateLogDir creates a container's log directory, or the pod's if container is empty.
	CreateLogDir(namespace, name string, uid types.UID, container string) error
	// LinkLog links the log at path for log shippers until the log is removed.
	LinkLog(pod *v1.Pod, container, id, path string) error
	// LastAttempt returns the highest attempt that has a log, or false.
	LastAttempt(namespace, name string, uid types.UID, container string) (int32, bool)
	// RemoveLog removes a container's log and its rotated files.
	RemoveLog(path string) error
	// RemoveLogs removes the pod's log directory.
	RemoveLogs(namespace, name string, uid types.UID) error
}

// probes is the prober.
type probes interface {
	results
	// AddPod starts to probe the containers that run now. It must not be called during a postStart hook.
	AddPod(pod *v1.Pod)
	// Terminate stops the startup and liveness probes.
	Terminate(uid types.UID)
	RemovePod(uid types.UID)
}

// results returns a container's probe results. known is false before the first result.
type results interface {
	Liveness(containerID string) (healthy, known bool)
	Startup(containerID string) (healthy, known bool)
}

// hostPorts detects conflicts over host ports.
type hostPorts interface {
	// Check returns an error if a pod of another node on this host uses one of the ports. listeners describes
	// the host processes that listen on any of the ports.
	Check(ctx context.Context, ports []*runtimeapi.PortMapping) (listeners []string, err error)
	// Confirm returns an error if another node claimed one of the ports while the sandbox was being
	// created.
	Confirm(ctx context.Context, sandbox string, ports []*runtimeapi.PortMapping) error
}

// hostDevices returns the devices allocated to containers.
type hostDevices interface {
	// Container returns what the container's devices add to its configuration. It is called before
	// each start.
	Container(ctx context.Context, pod *v1.Pod, container *v1.Container) (criconfig.DeviceAllocation, error)
}

// noDevices is the default for Config.Devices.
type noDevices struct{}

func (noDevices) Container(context.Context, *v1.Pod, *v1.Container) (criconfig.DeviceAllocation, error) {
	return criconfig.DeviceAllocation{}, nil
}

// doer sends the HTTP requests of lifecycle hooks.
type doer interface {
	Do(req *http.Request, protocol *v1.HTTPProtocol) (*http.Response, error)
}

// Config configures a Syncer. All fields up to Users are required.
type Config struct {
	Log      *slog.Logger
	Recorder record.EventRecorder
	Runtime  runtime
	Volumes  volumes
	Statuses statuses
	Cgroups  Cgroups
	Objects  objects
	Dirs     dirs
	Users    users

	// Node returns the node's current properties. It is called for each sync.
	Node func() *criconfig.Node
	// NetworkReady returns an error while pods that do not use the host network cannot start.
	// Optional.
	NetworkReady func() error
	// Offline reports whether a pod was restored from the checkpoint and runs without the API
	// server. Such a pod may reuse an image it ran with even if the pull fails. Optional.
	Offline func(uid types.UID) bool
	// LocalImageFallback lets a container with the pull policy Always start from a local image when
	// the pull fails, under the conditions in fallback.go. Upstream never does.
	LocalImageFallback bool
	// ImagePins makes containers start from the digests in their pod's annotation; see package imagepin.
	ImagePins bool
	// DeclaredVolumes keeps an image's VOLUME from hiding a part of a persistent volume. Optional.
	DeclaredVolumes declaredVolumes
	// FingerprintKey makes containers record which values of ConfigMaps and Secrets they start with;
	// see package configuse. Optional.
	FingerprintKey func() []byte
	// Services returns the services for the environment of pods in a namespace. If nil, only the
	// API server's variables are set.
	Services func(ctx context.Context, namespace string) ([]*v1.Service, error)
	// ImageCredentials returns the node's pull secrets, which are tried after the pod's. Secrets
	// returned together with an error are still used. Optional.
	ImageCredentials func() ([]*v1.Secret, error)
	// Providers are queried for image credentials after the node's secrets. Optional.
	Providers providers
	// Records persists which credentials grant access to which image. If nil, every pod may use
	// every present image, unless Pulls.Verify forbids that for all.
	Records records
	// Pulls configures image pulls.
	Pulls Pulls
	// Probes runs the containers' probes. Optional.
	Probes probes
	// Journal finds the causes of failed exits, which then get an event. Optional.
	Journal *journal.Recorder
	// HostPorts detects host port conflicts. If nil, all ports count as free.
	HostPorts hostPorts
	// Devices provides the devices allocated to containers. Optional.
	Devices hostDevices
	// ResizeMemory gives a mounted emptyDir in memory a size in bytes. Optional.
	ResizeMemory func(uid types.UID, volume string, size int64) error
	// PrepareClaims prepares a pod's ResourceClaims. It is called before each new sandbox. Optional.
	PrepareClaims func(context.Context, *v1.Pod) error
	// WaitDrained blocks, for a bounded time, while Services send new connections to an address. Optional.
	WaitDrained func(context.Context, netip.Addr)
	// HTTP sends the requests of lifecycle hooks. The default is the client that probes use too.
	HTTP doer
	// Metrics registers the metrics of images, pod starts and failed exits. Optional.
	Metrics prometheus.Registerer

	MountNotice time.Duration // how often a wait for volumes is checked for a reason to report; default 2 s
	MountWait   time.Duration // timeout for mounting and unmounting volumes; default 2 min 3 s, as upstream
	ResizeRetry time.Duration // delay before a failed resize is retried; default 10 s
	OrphanGrace time.Duration // grace period for an orphan whose containers record none; default 30 s

	CrashBackoff    time.Duration // initial backoff for a crashed container, doubled each time; default 10 s, capped at the maximum
	MaxCrashBackoff time.Duration // default 5 min
	PullBackoff     time.Duration // initial backoff after a failed pull, doubled each time; default 10 s
	MaxPullBackoff  time.Duration // default 5 min
}

func (c Config) withDefaults() Config {
	if c.NetworkReady == nil {
		c.NetworkReady = func() error { return nil }
	}
	if c.Offline == nil {
		c.Offline = func(types.UID) bool { return false }
	}
	if c.Services == nil {
		c.Services = func(context.Context, string) ([]*v1.Service, error) { return nil, nil }
	}
	if c.ImageCredentials == nil {
		c.ImageCredentials = func() ([]*v1.Secret, error) { return nil, nil }
	}

	if c.Providers == nil {
		c.Providers = noProviders{}
	}
	if c.Records == nil {
		c.Records = noRecords{}
	}

	c.Pulls.MaxParallel = cmp.Or(c.Pulls.MaxParallel, 1)
	c.Pulls.QPS = cmp.Or(c.Pulls.QPS, 5)
	c.Pulls.Burst = cmp.Or(c.Pulls.Burst, 10)
	if c.Probes == nil {
		c.Probes = noProbes{}
	}
	if c.HostPorts == nil {
		c.HostPorts = freePorts{}
	}
	if c.Devices == nil {
		c.Devices = noDevices{}
	}

	if c.ResizeMemory == nil {
		c.ResizeMemory = func(types.UID, string, int64) error { return nil }
	}
	if c.PrepareClaims == nil {
		c.PrepareClaims = func(context.Context, *v1.Pod) error { return nil }
	}
	if c.HTTP == nil {
		c.HTTP = podconn.NewClient()
	}

	c.MountNotice = cmp.Or(c.MountNotice, 2*time.Second)
	c.MountWait = cmp.Or(c.MountWait, 2*time.Minute+3*time.Second)
	c.ResizeRetry = cmp.Or(c.ResizeRetry, 10*time.Second)
	c.OrphanGrace = cmp.Or(c.OrphanGrace, 30*time.Second)
	c.CrashBackoff = cmp.Or(c.CrashBackoff, 10*time.Second)
	c.MaxCrashBackoff = cmp.Or(c.MaxCrashBackoff, 5*time.Minute)
	c.PullBackoff = cmp.Or(c.PullBackoff, 10*time.Second)
	c.MaxPullBackoff = cmp.Or(c.MaxPullBackoff, 5*time.Minute)
	return c
}

// crashReset is how long a container must run to reset its crash backoff, as upstream.
const crashReset = 10 * time.Minute

// The backoff of a container whose configuration cannot be built, for example because a Secret is missing.
const (
	firstConfigRetry = time.Second
	maxConfigRetry   = 15 * time.Second // the longest interval upstream
)

// noProbes is the default for Config.Probes.
type noProbes struct{}

func (noProbes) AddPod(*v1.Pod)                        {}
func (noProbes) Terminate(types.UID)                   {}
func (noProbes) RemovePod(types.UID)                   {}
func (noProbes) Liveness(string) (healthy, known bool) { return false, false }
func (noProbes) Startup(string) (healthy, known bool)  { return false, false }

// freePorts is the default for Config.HostPorts.
type freePorts struct{}

func (freePorts) Check(context.Context, []*runtimeapi.PortMapping) ([]string, error) {
	return nil, nil
}
func (freePorts) Confirm(context.Context, string, []*runtimeapi.PortMapping) error { return nil }

// A Syncer implements podworker.Syncer.
type Syncer struct {
	cfg           Config
	log           *slog.Logger
	events        events
	puller        *puller
	starts        *startMetrics
	failedExits   *prometheus.CounterVec
	crashBackoff  *backoff
	configBackoff *backoff
	gate          *succession.Gate // may be nil

	mu struct {
		sync.Mutex
		pods map[types.UID]*podState
		// stopped has the IDs of the sandboxes whose stop has succeeded. Unlike a podState, an entry
		// lasts until SyncOrphan, the last step of every pod.
		stopped map[types.UID][]string
	}
}

// podState is what a Syncer retains about a pod between steps. It is not persisted: losing it costs
// at most one restart without backoff.
type podState struct {
	waits   map[string]reason.Wait // by container name: why the container is not running
	retryAt time.Time              // when to sync again without an event; zero for never
	hooked  map[string]bool        // container IDs whose preStop hook has run

	restarts []chan<- error // the calls of Restart that the next sync serves

	allocated *v1.Pod                                        // the pod as of the last step
	progress  *allocation.Progress                           // the resize in progress
	reported  *allocation.Progress                           // the progress last reported
	sizes     map[string]*runtimeapi.LinuxContainerResources // by container ID: the resources that this process set

	memorySizes map[string]int64 // by volume name: the bytes that this process set for an emptyDir in memory
}

// New returns a Syncer.
func New(cfg Config) *Syncer {
	cfg = cfg.withDefaults()
	s := &Syncer{
		cfg:           cfg,
		log:           cfg.Log,
		events:        events{cfg.Recorder},
		failedExits:   newExitCounter(cfg.Metrics),
		crashBackoff:  newBackoff(cfg.CrashBackoff, cfg.MaxCrashBackoff, crashReset),
		configBackoff: newBackoff(firstConfigRetry, maxConfigRetry, crashReset),
	}
	s.starts = newStartMetrics(cfg.Metrics)
	s.puller = newPuller(cfg, s.events, s.starts)
	s.mu.pods = map[types.UID]*podState{}
	s.mu.stopped = map[types.UID][]string{}
	return s
}

// SetGate makes pods wait for the other writers of their data. It must be called before the first step.
func (s *Syncer) SetGate(gate *succession.Gate) { s.gate = gate }

// RetryAt returns when a pod must be synced even without an event, such as at the end of a backoff,
// or false.
func (s *Syncer) RetryAt(uid types.UID) (time.Time, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.mu.pods[uid]
	if state == nil || state.retryAt.IsZero() {
		return time.Time{}, false
	}
	return state.retryAt, true
}

// waits returns why a pod's containers are not running, as of the last step.
func (s *Syncer) waits(uid types.UID) map[string]reason.Wait {
	s.mu.Lock()
	defer s.mu.Unlock()
	if state := s.mu.pods[uid]; state != nil {
		return state.waits // replaced as a whole, never modified
	}
	return nil
}

// remember stores a step's results for the next step.
func (s *Syncer) remember(uid types.UID, waits map[string]reason.Wait, retryAt time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.stateLocked(uid)
	state.waits = waits
	state.retryAt = retryAt
}

// hasRunPreStop reports whether a container's preStop hook has ended or has used up its time. A repeated step
// does not run such a hook twice. It does repeat a hook that was cancelled with its step, so that the
// container gets no SIGTERM while the hook's work is half done.
func (s *Syncer) hasRunPreStop(uid types.UID, containerID string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stateLocked(uid).hooked[containerID]
}

func (s *Syncer) rememberPreStop(uid types.UID, containerID string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.stateLocked(uid)
	if state.hooked == nil {
		state.hooked = map[string]bool{}
	}
	state.hooked[containerID] = true
}

func (s *Syncer) stateLocked(uid types.UID) *podState {
	state := s.mu.pods[uid]
	if state == nil {
		state = &podState{}
		s.mu.pods[uid] = state
	}
	return state
}

func (s *Syncer) forget(pod types.UID) {
	s.takeRestarts(pod).finish(errTerminated)
	s.mu.Lock()
	delete(s.mu.pods, pod)
	s.mu.Unlock()
	s.crashBackoff.forget(pod)
	s.configBackoff.forget(pod)
	s.puller.forget(pod)
	s.cfg.Journal.Forget(pod)
	s.cfg.Probes.RemovePod(pod)
}
