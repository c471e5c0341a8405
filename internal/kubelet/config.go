package kubelet

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	v1 "k8s.io/api/core/v1"
	"k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kube/delegatedauth"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/layerstats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/logrotate"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/credentialprovider"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/imagegc"
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodeshutdown"
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodestatus"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/podsource"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podsync"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/cpumanager"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/eviction"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
	"github.com/holdfast-dev/holdfast/internal/kubelet/server"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
)

// Config configures a Kubelet. A field is required unless its comment gives a default or a meaning
// for the zero value. [Config.Configure] fills in most fields from a KubeletConfiguration.
type Config struct {
	// The node.

	NodeName string
	// Addresses are the node's IP addresses, primary first. If empty, they are discovered according
	// to Node.IPs and Node.Hostname.
	Addresses []netip.Addr
	// ExternalAddresses, if not nil, returns the ExternalIPs that the Node lists before Addresses.
	ExternalAddresses func() ([]netip.Addr, error)
	// Node configures the Node object. The zero value means upstream's defaults.
	Node NodeSettings
	// LeaseDuration is the duration of the node's Lease, which is renewed every quarter of it.
	// Default: 40s.
	LeaseDuration time.Duration
	// LeaseReaders and NodeReaders, if not nil, let the kubelet skip the heartbeats that no client
	// would see; see nodestatus.Config.
	LeaseReaders, NodeReaders *notify.Readers
	// PressureTaints means that this is the only node and that no node lifecycle controller runs.
	// The kubelet then taints the Node while pressure blocks new pods; see eviction.Manager.Blocking.
	PressureTaints bool
	// MemoryModel defines the eviction signal memory.available. The default is upstream's.
	MemoryModel hoststats.MemoryModel
	// ContainerLimits, if not nil, makes the Node's capacity, usage and evictions follow the limits of the container
	// in which the kubelet runs, if there is one.
	ContainerLimits func() container.Limits
	// Shutdown contains the pods' grace periods, by priority, when the host shuts down. If empty,
	// graceful node shutdown is disabled.
	Shutdown []nodeshutdown.Period
	// ShutdownName distinguishes this kubelet's logind drop-in file from those of others on the host.
	ShutdownName string

	// Directories. The paths are absolute.

	// Dir is the existing root directory, which contains pod volumes and the kubelet's state. New
	// creates the subdirectory seccomp for the profiles that pods name in localhostProfile.
	Dir string
	// LogDir is the existing directory of pod logs.
	LogDir string
	// LogLinks, if not empty, gets a symlink to each container's log, for log shippers.
	LogLinks string
	// JournalDir, if not empty, stores the failed exits of containers with their logs; see package
	// journal. It is created when it is first needed.
	JournalDir string
	// DevicePluginDir, if not empty, serves device plugin registrations in addition to the directory
	// device-plugins in Dir.
	DevicePluginDir string
	// DeviceCheckpointDir contains the device allocations. Default: the directory device-plugins in Dir.
	DeviceCheckpointDir string
	// AdoptedUID, if not nil, returns the UID under which an upstream kubelet started a static pod.
	AdoptedUID podsource.UIDFunc
	// PrepareHostPath, if not nil, receives the path of each hostPath volume before that is set up.
	PrepareHostPath func(path string)

	// The container runtime.

	// RuntimeEndpoint is the CRI v1 endpoint, as unix:///path.
	RuntimeEndpoint string
	// ImageEndpoint is the endpoint of the image service. Default: RuntimeEndpoint.
	ImageEndpoint string
	// RuntimeTimeout bounds one call of the runtime. Default: 2m.
	RuntimeTimeout time.Duration
	// PLEGThreshold is how long the pod lifecycle event generator (PLEG) may fail to list the runtime's
	// pods before the node becomes NotReady. Default: 3m.
	PLEGThreshold time.Duration
	// StreamingCAFile verifies the runtime's streaming server; see server.Config. Default: the host's CAs.
	StreamingCAFile string
	// RuntimeInterceptors wrap each call of the runtime.
	RuntimeInterceptors []grpc.UnaryClientInterceptor
	// Snapshotter returns the client with which the kubelet measures the containers' writable layers.
	// Set it for a runtime that does not measure them periodically.
	// Default: the runtime's stats are used.
	Snapshotter func(grpc.ClientConnInterface) layerstats.Snapshotter
	// CollectGarbage waits until the runtime has freed the layers that nothing uses. It is called under
	// disk pressure. Optional.
	CollectGarbage func(context.Context) error

	// The API server and the pod sources.

	// Client has the kubelet's credentials. If it is nil, only static pods run, no Node is
	// registered, and events are logged.
	Client *kubeapi.Client
	// APIFailed, if not nil, reports whether the API will not serve during this run. Static pods
	// then start without the environment variables of Services, instead of waiting for them.
	APIFailed func() bool
	// EventClient sends events, so that they have their own rate limit, as upstream. Default: Client.
	EventClient *kubeapi.Client
	// ChangeDetection selects how changes to ConfigMaps and Secrets are detected. Default: Watch.
	ChangeDetection v1beta1.ResourceChangeDetectionStrategy
	// Joined means that the API server is a cluster's, which many nodes share. The kubelet then
	// backs off for longer. It also polls claims, because the node authorizer does not let it watch them.
	Joined bool
	// WritableReadOnlyMany lets pods write to a volume whose only access mode is ReadOnlyMany, as upstream.
	WritableReadOnlyMany bool
	// StatusStartDelay is [podstatus.Config.StartDelay]. Default: none, as upstream.
	StatusStartDelay time.Duration
	// CheckLocalVolume, if not nil, returns an error for a local or hostPath PersistentVolume that no pod may use.
	CheckLocalVolume func(context.Context, *v1.PersistentVolume, *v1.PersistentVolumeClaim) error
	// DiskRecords is [volumeplugin.Config.DiskRecords]. Default: the records that a PersistentVolume names.
	DiskRecords func(*v1.PersistentVolume) []localvolume.DiskRecord
	// CheckHostPath, if not nil, returns an error for the path of a pod's own hostPath volume that no pod may use.
	// isData is [podvolumes.Volume.HostData].
	CheckHostPath func(ctx context.Context, path string, isData bool) error
	// WaitForDevices makes a container wait while its hostPath is a missing device or socket; see volumeplugin.Config.
	WaitForDevices bool
	// ConfineHostPath, if not nil, prevents pods from writing to the host; see podvolumes.Host.
	ConfineHostPath func(path string, ownData bool) (_ string, readOnly bool)
	// AllowAPIReferences lets static pods refer to API objects.
	AllowAPIReferences bool
	// LocalImageFallback lets containers start from a local image when their pull fails; see
	// podsync.Config.
	LocalImageFallback bool
	// ImagePins makes containers start from the digests in their pod's annotation; see package imagepin.
	ImagePins bool
	// CoverDeclaredVolumes keeps an image's VOLUME from hiding a part of a claim or a hostPath volume.
	CoverDeclaredVolumes bool
	// FingerprintKey, if not nil, makes containers record which values of ConfigMaps and Secrets they
	// start with; see package configuse. NextStartProblems requires it.
	FingerprintKey func() []byte
	// ManifestURL enables the source "http". No running pod is removed as undesired until
	// SetURLManifests has been called.
	ManifestURL bool
	// Checkpoint, if not nil, stores the API's pods so that they can start while the API is
	// unreachable. A node that hosts its own API does not need it.
	Checkpoint *Checkpoint

	// Pod networking.

	// HostPorts detects conflicts on host ports. It is nil if Holdfast does not manage the runtime's
	// network.
	HostPorts *podnet.HostPorts
	// AdmitPorts grants a pod its host ports, or returns why the pod is rejected. It may block briefly if another
	// object has one of them. Default: only the ports of other pods count, as upstream.
	AdmitPorts func(*v1.Pod) error
	// WaitDrained blocks, for a bounded time, while Services send new connections to an address: before
	// a deleted pod stops, and before a new sandbox gets containers. Default: no wait, as upstream.
	WaitDrained func(context.Context, netip.Addr)
	// ServiceHost and ServicePort are the API server's address for pods. Default: that of the
	// Service "kubernetes".
	ServiceHost, ServicePort string
	// APIClusterIP, if not nil, replaces ServiceHost for the pods that can reach the Service; see criconfig.Node.
	APIClusterIP func(hostNetwork bool) netip.Addr
	// ClusterDNS and ClusterDomain apply to pods with the DNS policy ClusterFirst. Both may be empty.
	ClusterDNS    []string
	ClusterDomain string
	// ResolvConf is the file of resolver settings that pods inherit. Nil means the host's; an empty
	// string means none, as resolvConf: "" does.
	ResolvConf *string
	// Forwarder, if set, is a DNS server that replaces the name servers of ResolvConf in pods. The
	// forwarder follows changes to that file, whereas a running pod's copy of the file never changes.
	Forwarder netip.Addr

	// Resources.

	// CgroupParent is the parent cgroup of all pods, such as /holdfast-ab12cd.
	CgroupParent string
	// CgroupDriver, "cgroupfs" or "systemd", applies if the runtime does not report its driver. If
	// empty, cgroupfs is used and the runtime is not queried.
	CgroupDriver string
	// KubeletCgroup, RuntimeCgroup and SystemCgroup are the cgroup paths that the Summary reports as
	// the system containers "kubelet", "runtime" and "misc". By default the first two are measured
	// as processes, and there is no "misc".
	KubeletCgroup, RuntimeCgroup, SystemCgroup string
	// Reservation contains the resources that pods may not use. If nil, the pods have no common limit.
	Reservation *podcgroup.Reservation
	// Eviction contains the thresholds of node pressure. The zero value has none; upstream's default is
	// eviction.DefaultPolicy.
	Eviction eviction.Policy
	// SingleProcessOOMKill, if true, lets the kernel kill one process of a container that is out of
	// memory. False kills the whole container, and requires cgroup v2. If nil, the whole container is
	// killed where cgroup v2 supports that.
	SingleProcessOOMKill *bool
	// PodPidsLimit limits the processes and threads of one pod. Zero or less means unlimited.
	PodPidsLimit int64
	// NoSwap prevents pods from using swap, with cgroup v2.
	NoSwap bool
	// LimitedSwap lets burstable pods use a share of the host's swap, with cgroup v2. It overrides NoSwap.
	LimitedSwap bool
	// NoCPUQuota leaves CPU limits unenforced.
	NoCPUQuota bool
	// CPUPeriod is the CFS quota period. Default: 100ms.
	CPUPeriod time.Duration
	// CPUPolicy gives containers exclusive CPUs. The zero value pins nothing.
	CPUPolicy cpumanager.Policy
	// VolumeStatsPeriod is the interval between measurements of a volume. Default: 1m; a negative
	// value disables them.
	VolumeStatsPeriod time.Duration
	// CSIVolumeCondition reports the volume conditions that drivers of earlier CSI versions send with their stats.
	CSIVolumeCondition bool

	// Containers.

	// SyncFrequency is the interval between syncs of a pod that does not change. Up to a minute, it is also the
	// interval between refreshes of the pod's volumes. Default: 1m.
	SyncFrequency time.Duration
	// MaxRestartPeriod is the maximum crash loop backoff. Default: 5m.
	MaxRestartPeriod time.Duration
	// UserIDsPerPod is the size of a pod's user namespace, a multiple of 65536. Default: 65536.
	UserIDsPerPod uint32
	// SeccompDefault applies the runtime's default profile to containers that specify none.
	SeccompDefault bool
	// UnsafeSysctls lists the sysctls that pods may set in addition to the safe ones. A trailing *
	// matches any suffix.
	UnsafeSysctls []string
	// DefaultSysctls are set in each new sandbox that has its own namespace for them, unless its pod overrides them.
	DefaultSysctls map[string]string
	// LogRotation applies to container logs. The zero value means upstream's defaults.
	LogRotation logrotate.Policy

	// Images.

	ImagePulls podsync.Pulls  // the zero value means upstream's defaults
	ImageGC    imagegc.Policy // the zero value means upstream's defaults
	// ImageCredentials, if not nil, returns the node's pull secrets, which are tried after a pod's.
	ImageCredentials func() ([]*v1.Secret, error)
	// CredentialProviders, if not nil, configures the plugins that are tried after ImageCredentials.
	CredentialProviders *credentialprovider.ProviderConfig

	// The kubelet's HTTP API. Run closes the listeners.

	// Listeners, if any, serve the API over TLS. The first one's port is published in the Node's status.
	Listeners []net.Listener
	// HealthListener, if not nil, serves /healthz without TLS or authentication.
	HealthListener net.Listener
	// ReadOnlyListeners, if any, serve upstream's read-only routes without TLS or authentication.
	ReadOnlyListeners []net.Listener
	// API controls access and the set of routes. The zero value means upstream's defaults.
	API server.Policy
	// Admit, if not nil, may reject an authenticated request; see server.Config.
	Admit func(*http.Request, delegatedauth.User) bool
	// Certificate returns the serving certificate. It is called at each handshake.
	Certificate func(*tls.ClientHelloInfo) (*tls.Certificate, error)
	// ClientCAs verifies client certificates. It is called at each handshake and request.
	ClientCAs func() *x509.CertPool
	// TLS selects versions, cipher suites and key exchanges. Default: TLS 1.2 or later.
	TLS *tls.Config
	// Configuration, if not nil, is served at /configz.
	Configuration *v1beta1.KubeletConfiguration
	// Flags, if not nil, is served at /flagz.
	Flags map[string]string
	// SetVerbosity, if not nil, applies a level sent to /debug/flags/v, in the syntax of --v.
	SetVerbosity func(level string) error

	Metrics *prometheus.Registry // served at /metrics
	Log     *slog.Logger
}

// logger returns the logger of the named component.
func (c *Config) logger(component string) *slog.Logger { return c.Log.With("component", component) }

// NodeSettings configures how the Node object is created and updated.
type NodeSettings struct {
	Registration nodestatus.Registration
	Hostname     string       // --hostname-override; default: the node's name
	IPs          []netip.Addr // --node-ip, as parsed by nodestatus.ParseIPs
	// PodCIDR, if not empty, is passed to the runtime while the Node has no pod CIDR.
	PodCIDR string

	// KubeletVersion returns the version that the Node reports. It is never called concurrently.
	// Default: the version of Kubernetes that Holdfast is built from.
	KubeletVersion func(context.Context) string

	MaxPods     int64 // default: 110
	PodsPerCore int64 // default: no limit
	MaxImages   *int  // nodeStatusMaxImages; negative means all; default: 50

	StatusFrequency time.Duration // nodeStatusUpdateFrequency; default: 10s
	ReportFrequency time.Duration // nodeStatusReportFrequency; default: 5m
}

// Checkpoint configures where the API's pods are stored for a start without the API.
type Checkpoint struct {
	// Dir is an absolute path. It is created with mode 0700.
	Dir string
	// KeyFile, if not empty, contains the key that encrypts the checkpoint: 32 bytes in base64, with
	// mode 0600. While the file is unusable, nothing is saved or restored.
	KeyFile string
	// MaxAge is how long after the last contact with the API stopped pods are still started from the
	// checkpoint. Default: 7 days; negative means forever.
	MaxAge time.Duration
}
