package kubelet

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/logrotate"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/imagegc"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/pullauth"
	"github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodeshutdown"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podsync"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/cpumanager"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/eviction"
	"github.com/holdfast-dev/holdfast/internal/kubelet/server"
)

// Configure sets the fields of c that a KubeletConfiguration determines. k must be defaulted and
// valid, and must not be modified afterwards. The caller applies the settings of static pod
// sources, listeners and the API client.
func (c *Config) Configure(k *v1beta1.KubeletConfiguration) error {
	c.Configuration = k
	c.RuntimeEndpoint = k.ContainerRuntimeEndpoint
	c.ImageEndpoint = k.ImageServiceEndpoint
	c.RuntimeTimeout = k.RuntimeRequestTimeout.Duration
	c.SingleProcessOOMKill = k.SingleProcessOOMKill
	c.LimitedSwap = k.MemorySwap.SwapBehavior == "LimitedSwap"
	c.LogDir = k.PodLogsDir
	c.CgroupParent = k.CgroupRoot
	c.ManifestURL = k.StaticPodURL != ""
	c.ClusterDNS = k.ClusterDNS
	c.ClusterDomain = k.ClusterDomain
	c.ResolvConf = k.ResolverConfig
	c.ChangeDetection = k.ConfigMapAndSecretChangeDetectionStrategy
	c.API = server.PolicyOf(k)
	c.LeaseDuration = time.Duration(k.NodeLeaseDurationSeconds) * time.Second

	c.ImageGC = imagegc.Policy{
		HighThresholdPercent: int(*k.ImageGCHighThresholdPercent), LowThresholdPercent: int(*k.ImageGCLowThresholdPercent),
		MinAge: k.ImageMinimumGCAge.Duration, MaxAge: k.ImageMaximumGCAge.Duration,
	}
	c.ImagePulls = imagePulls(k)
	c.MaxRestartPeriod = k.CrashLoopBackOff.MaxContainerRestartPeriod.Duration
	c.VolumeStatsPeriod = k.VolumeStatsAggPeriod.Duration
	c.CSIVolumeCondition = k.FeatureGates[kubeletconfig.GateVolumeHealth]
	c.SyncFrequency = k.SyncFrequency.Duration
	c.KubeletCgroup = k.KubeletCgroups
	c.SystemCgroup = k.SystemCgroups
	c.PodPidsLimit = *k.PodPidsLimit
	c.NoCPUQuota = !*k.CPUCFSQuota
	c.CPUPeriod = k.CPUCFSQuotaPeriod.Duration
	c.SeccompDefault = *k.SeccompDefault
	c.UnsafeSysctls = k.AllowedUnsafeSysctls
	c.DefaultSysctls = k.DefaultPodSysctls
	if k.UserNamespaces != nil && k.UserNamespaces.IDsPerPod != nil {
		c.UserIDsPerPod = uint32(*k.UserNamespaces.IDsPerPod) // the range is validated
	}
	c.Shutdown = shutdownPeriods(k)

	logs, errLogs := logRotation(k)
	evictions, errEvictions := EvictionPolicy(k)
	cpus, errCPUs := cpumanager.PolicyOf(k)
	c.LogRotation = logs
	c.Eviction = evictions
	c.CPUPolicy = cpus
	tlsConfig, _, errTLS := kubeletconfig.ParseTLS(kubeletconfig.TLSSettingsOf(k))
	c.TLS = tlsConfig
	return errors.Join(errLogs, errEvictions, errCPUs, errTLS)
}

// EvictionPolicy returns the eviction thresholds of k. The error joins values of fielderror.Error.
func EvictionPolicy(k *v1beta1.KubeletConfiguration) (eviction.Policy, error) {
	return eviction.Parse(eviction.Settings{
		Hard: k.EvictionHard, Soft: k.EvictionSoft, SoftGracePeriod: k.EvictionSoftGracePeriod, MinimumReclaim: k.EvictionMinimumReclaim,
		TransitionPeriod: k.EvictionPressureTransitionPeriod.Duration, MaxPodGracePeriod: int64(k.EvictionMaxPodGracePeriod),
		PodsUnbounded: !slices.Contains(k.EnforceNodeAllocatable, "pods"), WatchMemory: k.KernelMemcgNotification,
	})
}

// imagePulls returns the image pull settings of k.
func imagePulls(k *v1beta1.KubeletConfiguration) podsync.Pulls {
	p := podsync.Pulls{
		QPS: int(*k.RegistryPullQPS), Burst: int(k.RegistryBurst), MaxParallel: 1,
		Verify: pullauth.Policy{Kind: k.ImagePullCredentialsVerificationPolicy, Allowlist: k.PreloadedImagesVerificationAllowlist},
	}
	if p.QPS == 0 {
		p.QPS = -1 // registryPullQPS 0 means no limit, but a QPS of 0 would select the default
	}
	switch {
	case k.MaxParallelImagePulls != nil:
		p.MaxParallel = int(*k.MaxParallelImagePulls)
	case !*k.SerializeImagePulls:
		p.MaxParallel = -1 // no limit
	}
	return p
}

// logRotation returns the container log rotation policy of k.
func logRotation(k *v1beta1.KubeletConfiguration) (logrotate.Policy, error) {
	p := logrotate.Policy{MaxFiles: int(*k.ContainerLogMaxFiles), Workers: int(*k.ContainerLogMaxWorkers), Interval: k.ContainerLogMonitorInterval.Duration}
	size, err := resource.ParseQuantity(k.ContainerLogMaxSize)
	if err != nil {
		return p, fmt.Errorf("containerLogMaxSize %q is not a size such as 10Mi: %w", k.ContainerLogMaxSize, err)
	}
	p.MaxSize = size.Value()
	return p, nil
}

// shutdownPeriods returns the grace periods for a node shutdown, or nil if graceful shutdown is
// disabled.
func shutdownPeriods(k *v1beta1.KubeletConfiguration) []nodeshutdown.Period {
	if len(k.ShutdownGracePeriodByPodPriority) == 0 {
		return nodeshutdown.Periods(k.ShutdownGracePeriod.Duration, k.ShutdownGracePeriodCriticalPods.Duration)
	}
	var periods []nodeshutdown.Period
	for _, p := range k.ShutdownGracePeriodByPodPriority {
		periods = append(periods, nodeshutdown.Period{Priority: p.Priority, Grace: time.Duration(p.ShutdownGracePeriodSeconds) * time.Second})
	}
	return periods
}
