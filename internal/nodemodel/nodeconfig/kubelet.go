package nodeconfig

import (
	"encoding/json"
	"errors"
	"net/netip"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	settings "github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
)

// KubeletSettings are the fields of upstream's KubeletConfiguration (kubelet.config.k8s.io/v1beta1)
// that a standalone node supports, with upstream's names, units and defaults. Setting any other
// field is an error.
type KubeletSettings struct {
	// CgroupDriver applies to an external runtime that does not report its driver. Default cgroupfs,
	// which is the only one of the private containerd.
	CgroupDriver string `json:"cgroupDriver,omitempty"`

	// FileCheckFrequency is the interval at which the manifest directory is rescanned in the
	// absence of inotify events. 0 means the default, 20s; at least 1s.
	FileCheckFrequency metav1.Duration `json:"fileCheckFrequency,omitzero"`

	// ResolvConf is the absolute path of the file that lists the host's resolvers, for pods with
	// the DNS policy Default and for the cluster DNS server. Default /etc/resolv.conf.
	ResolvConf string `json:"resolvConf,omitempty"`

	// HealthzPort serves /healthz without TLS or authentication. Default 0, disabled: two nodes on
	// one host cannot share upstream's default, 10248.
	HealthzPort *int32 `json:"healthzPort,omitempty"`
	// HealthzBindAddress is the address of HealthzPort. Default 127.0.0.1.
	HealthzBindAddress string `json:"healthzBindAddress,omitempty"`
	// SingleProcessOOMKill kills only the offending process, not the whole container, at the memory
	// limit. Default false with cgroup v2; always true with v1.
	SingleProcessOOMKill *bool `json:"singleProcessOOMKill,omitempty"`
	// RuntimeRequestTimeout bounds every CRI call except image pulls. Starting a sandbox may take
	// twice as long, and stopping a container adds its grace period. 0 means the default, 2m; at
	// least 1s.
	RuntimeRequestTimeout metav1.Duration `json:"runtimeRequestTimeout,omitzero"`

	// ImageMinimumGCAge is how long an unused image is retained even if the disk is full. 0 means
	// the default, 2m.
	ImageMinimumGCAge metav1.Duration `json:"imageMinimumGCAge,omitzero"`
	// ImageMaximumGCAge is how long an image may be unused before it is removed; it must exceed
	// ImageMinimumGCAge. Default 0: no limit.
	ImageMaximumGCAge metav1.Duration `json:"imageMaximumGCAge,omitzero"`
	// ImageGCHighThresholdPercent is the disk usage above which unused images are removed. Default
	// 85; 100 disables the removal.
	ImageGCHighThresholdPercent *int32 `json:"imageGCHighThresholdPercent,omitempty"`
	// ImageGCLowThresholdPercent is the disk usage that the removal aims for. Default 80; it must
	// be below the high threshold.
	ImageGCLowThresholdPercent *int32 `json:"imageGCLowThresholdPercent,omitempty"`

	// RegistryPullQPS limits the image pulls started per second. Default 0, which is unlimited,
	// or 5 if RegistryBurst is set. RegistryBurst is the burst size; 0 means the default, 10. A pull
	// over the limit fails and is retried.
	RegistryPullQPS *int32 `json:"registryPullQPS,omitempty"`
	RegistryBurst   int32  `json:"registryBurst,omitempty"`
	// SerializeImagePulls pulls one image at a time. Default false, unless MaxParallelImagePulls is 1.
	SerializeImagePulls *bool `json:"serializeImagePulls,omitempty"`
	// MaxParallelImagePulls limits concurrent pulls when SerializeImagePulls is false. Default:
	// unlimited.
	MaxParallelImagePulls *int32 `json:"maxParallelImagePulls,omitempty"`
	// ImagePullCredentialsVerificationPolicy selects the cached images for which a pod must prove
	// access. Default NeverVerifyPreloadedImages.
	ImagePullCredentialsVerificationPolicy kubeletconfig.ImagePullCredentialsVerificationPolicy `json:"imagePullCredentialsVerificationPolicy,omitempty"`
	// PreloadedImagesVerificationAllowlist names images for the policy
	// NeverVerifyAllowlistedImages. Default: none.
	PreloadedImagesVerificationAllowlist []string `json:"preloadedImagesVerificationAllowlist,omitempty"`

	// CrashLoopBackOff caps the restart backoff of a crashing container. Default 300s, at least 1s.
	CrashLoopBackOff kubeletconfig.CrashLoopBackOffConfig `json:"crashLoopBackOff,omitzero"`

	// SeccompDefault applies the runtime's default seccomp profile to containers that name none.
	// Default true, unlike upstream. With false they are unconfined.
	SeccompDefault *bool `json:"seccompDefault,omitempty"`
	// AllowedUnsafeSysctls lists the unsafe sysctls that pods may set, by name (net.core.somaxconn)
	// or prefix (net.*). Default: none.
	AllowedUnsafeSysctls []string `json:"allowedUnsafeSysctls,omitempty"`
	// UserNamespaces configures ID allocation for pods with hostUsers: false.
	UserNamespaces UserNamespaceSettings `json:"userNamespaces,omitzero"`

	// ContainerLogMaxSize is the size, as a quantity, at which a container's log is rotated.
	// Default 10Mi; a negative value disables rotation.
	ContainerLogMaxSize string `json:"containerLogMaxSize,omitempty"`
	// ContainerLogMaxFiles is the number of log files retained per container. Default 5, at least
	// 2.
	ContainerLogMaxFiles *int32 `json:"containerLogMaxFiles,omitempty"`
	// ContainerLogMaxWorkers is how many logs are rotated at once. Default 1.
	ContainerLogMaxWorkers *int32 `json:"containerLogMaxWorkers,omitempty"`
	// ContainerLogMonitorInterval is the interval at which log sizes are checked. Default 10s, at
	// least 3s.
	ContainerLogMonitorInterval *metav1.Duration `json:"containerLogMonitorInterval,omitempty"`

	// ShutdownGracePeriod is the total time that pods get to terminate when the host shuts down; at
	// least 1s. Default 0: no graceful node shutdown.
	ShutdownGracePeriod metav1.Duration `json:"shutdownGracePeriod,omitzero"`
	// ShutdownGracePeriodCriticalPods is the share of that time reserved for critical pods, which
	// terminate last. Default 0; at least 1s.
	ShutdownGracePeriodCriticalPods metav1.Duration `json:"shutdownGracePeriodCriticalPods,omitzero"`
	// ShutdownGracePeriodByPodPriority replaces both fields with one grace period per priority
	// range. Lower priorities terminate first.
	ShutdownGracePeriodByPodPriority []kubeletconfig.ShutdownGracePeriodByPodPriority `json:"shutdownGracePeriodByPodPriority,omitempty"`

	// ConfigMapAndSecretChangeDetectionStrategy is Watch (the default), Cache or Get.
	ConfigMapAndSecretChangeDetectionStrategy kubeletconfig.ResourceChangeDetectionStrategy `json:"configMapAndSecretChangeDetectionStrategy,omitempty"`

	// VolumeStatsAggPeriod is the interval at which volume usage is measured. 0 means the default,
	// 1m. If negative, volumes are measured only to enforce pod limits and under disk pressure.
	VolumeStatsAggPeriod metav1.Duration `json:"volumeStatsAggPeriod,omitzero"`

	// MaxPods limits the pods on the node. 0 means the default, 110. It must not exceed the
	// addresses of the pod subnet.
	MaxPods int32 `json:"maxPods,omitempty"`
	// PodsPerCore lowers MaxPods on a host with few CPUs. Default 0: no limit.
	PodsPerCore int32 `json:"podsPerCore,omitempty"`
	// KubeReserved and SystemReserved are the amounts of cpu, memory, ephemeral-storage, pid and hugepages-SIZE that
	// pods may not use. Default: none. Their sum must not exceed the host's capacity.
	KubeReserved   map[string]string `json:"kubeReserved,omitempty"`
	SystemReserved map[string]string `json:"systemReserved,omitempty"`
	// EnforceNodeAllocatable is [pods] to limit the cgroup of all pods to what is not reserved, or
	// [none]. Default: [pods] if anything is reserved.
	EnforceNodeAllocatable []string `json:"enforceNodeAllocatable,omitzero"`

	// CPUManagerPolicy is none (the default), or static to give exclusive CPUs to the containers of
	// Guaranteed pods that request whole ones. static needs a CPU reservation.
	CPUManagerPolicy string `json:"cpuManagerPolicy,omitempty"`
	// CPUManagerReconcilePeriod is the interval at which the static policy checks the containers'
	// CPUs. 0 means the default, 10s.
	CPUManagerReconcilePeriod metav1.Duration `json:"cpuManagerReconcilePeriod,omitzero"`
	// ReservedSystemCPUs lists the CPUs that are never exclusive, such as 0-1. Their number replaces
	// the cpu of KubeReserved and SystemReserved. Default: none.
	ReservedSystemCPUs string `json:"reservedSystemCPUs,omitempty"`
	// TopologyManagerPolicy is none (the default). A host with one NUMA node also meets best-effort,
	// restricted and single-numa-node.
	TopologyManagerPolicy string `json:"topologyManagerPolicy,omitempty"`

	EvictionSettings
	TLSSettings

	// PodPidsLimit limits the processes and threads of one pod. -1 (the default) and 0 mean no
	// limit.
	PodPidsLimit *int64 `json:"podPidsLimit,omitempty"`
}

// UserNamespaceSettings are upstream's UserNamespaces.
type UserNamespaceSettings struct {
	// IDsPerPod is the number of user and group IDs of a pod with hostUsers: false, a multiple of
	// 65536. Default 65536. Running pods are unaffected by a change.
	IDsPerPod *int64 `json:"idsPerPod,omitempty"`
}

const localhost = "127.0.0.1"

// validate returns all errors in k, by the rules of `holdfast kubelet`.
func (k *KubeletSettings) validate() []error {
	full, err := k.complete()
	if err != nil {
		return []error{err}
	}
	var errs []error
	if k.PodPidsLimit != nil && *k.PodPidsLimit < -1 {
		errs = append(errs, fielderror.Errorf("kubelet.podPidsLimit", "%d is invalid: want a positive number, or -1 for no limit", *k.PodPidsLimit))
	}
	_, errEvictions := k.policy()
	if err := errors.Join(settings.Validate(full), errEvictions); err != nil {
		errs = append(errs, fielderror.Within("kubelet", err))
	}
	return errs
}

// CheckMaxPods rejects a MaxPods for which a pod subnet has too few addresses.
func (k *KubeletSettings) CheckMaxPods(subnet netip.Prefix) error {
	const reserved = 3 // the network, the gateway and the broadcast address
	hostBits := subnet.Addr().BitLen() - subnet.Bits()
	size := 1 << min(hostBits, 30)
	free := size - reserved
	if int(k.MaxPods) > free {
		return fielderror.Clausef("kubelet.maxPods", "is %d, but the pod subnet %s has addresses for %d pods: set a larger podCIDR", k.MaxPods, subnet, free)
	}
	return nil
}

// complete returns the settings as a full KubeletConfiguration with upstream's defaults.
func (k *KubeletSettings) complete() (*kubeletconfig.KubeletConfiguration, error) {
	full := new(kubeletconfig.KubeletConfiguration)
	// The fields have upstream's JSON names, so a round trip through JSON copies them.
	encoded, err := json.Marshal(k)
	if err == nil {
		err = json.Unmarshal(encoded, full)
	}
	if err != nil {
		return nil, fielderror.Errorf("kubelet", "%w", err)
	}

	// Unlike upstream, pulls run side by side: the only node cannot leave its other pods to another node
	// during a long download. All of them may then begin at once, which upstream's rate limit would fail.
	if full.SerializeImagePulls == nil && full.MaxParallelImagePulls == nil {
		full.SerializeImagePulls = new(false)
	}
	if full.RegistryPullQPS == nil && full.RegistryBurst == 0 {
		full.RegistryPullQPS = new(int32(0))
	}
	// As under Docker and Podman, containers are confined. Otherwise they all share the kernel's keyrings, for example.
	if full.SeccompDefault == nil {
		full.SeccompDefault = new(true)
	}
	settings.SetDefaults(full)
	return full, nil
}

// TLSSettings are the fields of KubeletSettings that configure the kubelet API's certificates. The
// files are reloaded when they change. While they are invalid or missing, the last valid certificates
// are used. If the files were never valid, the node's own certificates are used.
type TLSSettings struct {
	// TLSCertFile and TLSPrivateKeyFile contain the serving certificate, with its chain, and its key,
	// in PEM. Set both or neither. Default: a certificate from the node's CA. The embedded API
	// is always served that default certificate.
	TLSCertFile       string `json:"tlsCertFile,omitempty"`
	TLSPrivateKeyFile string `json:"tlsPrivateKeyFile,omitempty"`
	// Authentication configures which client certificates are accepted.
	Authentication AuthenticationSettings `json:"authentication,omitzero"`
}

// AuthenticationSettings are upstream's KubeletAuthentication.
type AuthenticationSettings struct {
	X509 X509Settings `json:"x509,omitzero"`
}

// X509Settings are upstream's KubeletX509Authentication.
type X509Settings struct {
	// ClientCAFile contains CA certificates, in PEM, that are trusted in addition to the node's CA.
	// Default: none.
	ClientCAFile string `json:"clientCAFile,omitempty"`
}
