package kubeletconfig

import (
	"maps"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	logsapi "k8s.io/component-base/logs/api/v1"
	"k8s.io/kubelet/config/v1beta1"
)

// defaultEvictionHard lists the upstream kubelet's default hard eviction thresholds on Linux.
var defaultEvictionHard = map[string]string{
	"memory.available": "100Mi", "nodefs.available": "10%", "nodefs.inodesFree": "5%", "imagefs.available": "15%", "imagefs.inodesFree": "5%",
}

// hardEvictions returns evictionHard with defaults applied.
func hardEvictions(k *v1beta1.KubeletConfiguration) map[string]string {
	switch {
	case k.EvictionHard == nil:
		return maps.Clone(defaultEvictionHard)
	case k.MergeDefaultEvictionSettings != nil && *k.MergeDefaultEvictionSettings:
		all := maps.Clone(defaultEvictionHard)
		maps.Copy(all, k.EvictionHard)
		return all
	default:
		return k.EvictionHard
	}
}

// setDefault sets a field to value if it is zero.
func setDefault[T comparable](field *T, value T) {
	var none T
	if *field == none {
		*field = value
	}
}

// setPointer is setDefault for a field whose zero value is meaningful.
func setPointer[T any](field **T, value T) {
	if *field == nil {
		*field = new(value)
	}
}

func seconds(n int) metav1.Duration { return metav1.Duration{Duration: time.Duration(n) * time.Second} }

// SetDefaults applies the defaults of upstream's kubelet 1.37, except for the eviction thresholds.
func SetDefaults(k *v1beta1.KubeletConfiguration) {
	k.APIVersion = v1beta1.SchemeGroupVersion.String()
	k.Kind = Kind
	setServingDefaults(k)
	setNodeDefaults(k)
	setPodDefaults(k)
	setResourceDefaults(k)
	logsapi.SetRecommendedLoggingConfiguration(&k.Logging)
}

// Default returns the default configuration.
func Default() v1beta1.KubeletConfiguration {
	var k v1beta1.KubeletConfiguration
	SetDefaults(&k)
	k.EvictionHard = hardEvictions(&k)
	return k
}

// setServingDefaults sets the defaults of the kubelet's server and API client.
func setServingDefaults(k *v1beta1.KubeletConfiguration) {
	setPointer(&k.EnableServer, true)
	setDefault(&k.Address, "0.0.0.0")
	setDefault(&k.Port, 10250)
	setPointer(&k.Authentication.Anonymous.Enabled, false)
	setPointer(&k.Authentication.Webhook.Enabled, true)
	setDefault(&k.Authentication.Webhook.CacheTTL, seconds(120))
	setDefault(&k.Authorization.Mode, v1beta1.KubeletAuthorizationModeWebhook)
	setDefault(&k.Authorization.Webhook.CacheAuthorizedTTL, seconds(300))
	setDefault(&k.Authorization.Webhook.CacheUnauthorizedTTL, seconds(30))
	setPointer(&k.EventRecordQPS, 50)
	setDefault(&k.EventBurst, 100)
	setPointer(&k.EnableDebuggingHandlers, true)
	setPointer(&k.HealthzPort, 10248)
	setDefault(&k.HealthzBindAddress, "127.0.0.1")
	setDefault(&k.StreamingConnectionIdleTimeout, seconds(4*3600))
	setDefault(&k.ContentType, "application/vnd.kubernetes.protobuf")
	setPointer(&k.KubeAPIQPS, 50)
	setDefault(&k.KubeAPIBurst, 100)
	setPointer(&k.EnableSystemLogHandler, true)
	setPointer(&k.EnableProfilingHandler, true)
	setPointer(&k.EnableDebugFlagsHandler, true)
}

// setNodeDefaults sets the defaults of the Node and the process.
func setNodeDefaults(k *v1beta1.KubeletConfiguration) {
	setPointer(&k.OOMScoreAdj, -999)
	// As upstream, for backward compatibility, an explicit update frequency is also the default report frequency.
	setDefault(&k.NodeStatusReportFrequency, k.NodeStatusUpdateFrequency)
	setDefault(&k.NodeStatusReportFrequency, seconds(300))
	setDefault(&k.NodeStatusUpdateFrequency, seconds(10))
	setDefault(&k.NodeLeaseDurationSeconds, 40)
	setPointer(&k.NodeStatusMaxImages, 50)
	setDefault(&k.MaxOpenFiles, 1_000_000)
	setPointer(&k.EnableControllerAttachDetach, true)
	setPointer(&k.MakeIPTablesUtilChains, true)
	setPointer(&k.IPTablesMasqueradeBit, 14)
	setPointer(&k.IPTablesDropBit, 15)
	setPointer(&k.FailSwapOn, true)
	setPointer(&k.FailCgroupV1, true)
	setPointer(&k.RegisterNode, true)
	setDefault(&k.VolumePluginDir, "/usr/libexec/kubernetes/kubelet-plugins/volume/exec/")
	setDefault(&k.ContainerRuntimeEndpoint, "unix:///run/containerd/containerd.sock")
	setDefault(&k.HairpinMode, v1beta1.PromiscuousBridge)
}

// setPodDefaults sets the defaults of pod sources, images, logs and referenced objects.
func setPodDefaults(k *v1beta1.KubeletConfiguration) {
	setDefault(&k.SyncFrequency, seconds(60))
	setDefault(&k.FileCheckFrequency, seconds(20))
	setDefault(&k.HTTPCheckFrequency, seconds(20))
	setDefault(&k.PodLogsDir, "/var/log/pods")
	setPointer(&k.RegistryPullQPS, 5)
	setDefault(&k.RegistryBurst, 10)
	setPointer(&k.SerializeImagePulls, k.MaxParallelImagePulls == nil || *k.MaxParallelImagePulls < 2)
	setDefault(&k.ImagePullCredentialsVerificationPolicy, v1beta1.NeverVerifyPreloadedImages)
	setDefault(&k.ImageMinimumGCAge, seconds(120))
	setPointer(&k.ImageGCHighThresholdPercent, 85)
	setPointer(&k.ImageGCLowThresholdPercent, 80)
	setDefault(&k.VolumeStatsAggPeriod, seconds(60))
	setDefault(&k.RuntimeRequestTimeout, seconds(120))
	setPointer(&k.ResolverConfig, "/etc/resolv.conf")
	setDefault(&k.ContainerLogMaxSize, "10Mi")
	setPointer(&k.ContainerLogMaxFiles, 5)
	setPointer(&k.ContainerLogMaxWorkers, 1)
	setPointer(&k.ContainerLogMonitorInterval, seconds(10))
	setDefault(&k.ConfigMapAndSecretChangeDetectionStrategy, v1beta1.WatchChangeDetectionStrategy)
	setPointer(&k.SeccompDefault, false)
	setPointer(&k.CrashLoopBackOff.MaxContainerRestartPeriod, seconds(300))
}

// setResourceDefaults sets the defaults of resource management.
func setResourceDefaults(k *v1beta1.KubeletConfiguration) {
	setPointer(&k.CgroupsPerQOS, true)
	setDefault(&k.CgroupDriver, "cgroupfs")
	setDefault(&k.CPUManagerPolicy, "none")
	setDefault(&k.CPUManagerReconcilePeriod, seconds(10))
	setDefault(&k.MemoryManagerPolicy, v1beta1.NoneMemoryManagerPolicy)
	setDefault(&k.TopologyManagerPolicy, v1beta1.NoneTopologyManagerPolicy)
	setDefault(&k.TopologyManagerScope, v1beta1.ContainerTopologyManagerScope)
	setDefault(&k.MaxPods, 110)
	if k.PodPidsLimit == nil || *k.PodPidsLimit < 0 {
		k.PodPidsLimit = new(int64(-1))
	}
	setPointer(&k.CPUCFSQuota, true)
	setPointer(&k.CPUCFSQuotaPeriod, metav1.Duration{Duration: 100 * time.Millisecond})
	setDefault(&k.EvictionPressureTransitionPeriod, seconds(300))
	setPointer(&k.MergeDefaultEvictionSettings, false)
	if k.EnforceNodeAllocatable == nil {
		k.EnforceNodeAllocatable = []string{"pods"}
	}
	setDefault(&k.MemoryReservationPolicy, v1beta1.NoneMemoryReservationPolicy)
	setPointer(&k.LocalStorageCapacityIsolation, true)
}
