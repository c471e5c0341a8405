package kubeletconfig

import (
	"encoding/json"
	"fmt"
	"slices"

	"k8s.io/kubelet/config/v1beta1"
)

// A rule says how a configuration field, including its subfields, is treated if it differs from its
// default. A field with neither a warning nor instead is supported.
type rule struct {
	field string // `authentication.x509.clientCAFile`
	flag  string // upstream's flag for the field, without dashes; may be empty

	// warning follows the field's name. It is for a field that is not implemented and on which no
	// workload depends.
	warning string
	// instead rejects the field, and says why and what to do. It is for a field that is not
	// implemented and on which a workload would depend.
	instead string
	// also lists, as JSON, further values that count as the default.
	also []string
}

func (r rule) supported() bool { return r.warning == "" && r.instead == "" }

// Explanations shared by several rules.
const (
	removeIt     = "remove it; "
	noPinning    = removeIt + "CPU, memory and NUMA pinning are not implemented: run such pods on other nodes"
	noEffect     = "has no effect: "
	noManagers   = noEffect + "there is no CPU, memory or topology manager"
	noLogOptions = noEffect + "logs are written to standard error unbuffered"
)

// rules covers every field of KubeletConfiguration except apiVersion and kind, in declaration
// order.
var rules = []rule{
	{field: "enableServer", flag: "enable-server"},
	{field: "staticPodPath", flag: "pod-manifest-path"},
	{field: "podLogsDir"},
	{field: "syncFrequency", flag: "sync-frequency"},
	{field: "fileCheckFrequency", flag: "file-check-frequency"},
	{field: "httpCheckFrequency", flag: "http-check-frequency"},
	{field: "staticPodURL", flag: "manifest-url"},
	{field: "staticPodURLHeader", flag: "manifest-url-header"},
	{field: "address", flag: "address"},
	{field: "port", flag: "port"},
	{field: "readOnlyPort", flag: "read-only-port"},
	{field: "tlsCertFile", flag: "tls-cert-file"},
	{field: "tlsPrivateKeyFile", flag: "tls-private-key-file"},
	{field: "tlsCipherSuites", flag: "tls-cipher-suites"},
	{field: "tlsCurvePreferences"},
	{field: "tlsMinVersion", flag: "tls-min-version"},
	{field: "rotateCertificates", flag: "rotate-certificates"},
	{field: "serverTLSBootstrap", flag: "rotate-server-certificates"},
	{field: "authentication.x509.clientCAFile", flag: "client-ca-file"},
	{field: "authentication.webhook.enabled", flag: "authentication-token-webhook"},
	{field: "authentication.webhook.cacheTTL", flag: "authentication-token-webhook-cache-ttl"},
	{field: "authentication.anonymous.enabled", flag: "anonymous-auth"},
	{field: "authorization.mode", flag: "authorization-mode"},
	{field: "authorization.webhook.cacheAuthorizedTTL", flag: "authorization-webhook-cache-authorized-ttl"},
	{field: "authorization.webhook.cacheUnauthorizedTTL", flag: "authorization-webhook-cache-unauthorized-ttl"},
	{field: "registryPullQPS", flag: "registry-qps"},
	{field: "registryBurst", flag: "registry-burst"},
	{field: "imagePullCredentialsVerificationPolicy"},
	{field: "preloadedImagesVerificationAllowlist"},
	{field: "eventRecordQPS", flag: "event-qps"},
	{field: "eventBurst", flag: "event-burst"},
	{field: "enableDebuggingHandlers", flag: "enable-debugging-handlers"},
	{field: "enableContentionProfiling", flag: "contention-profiling"},
	{field: "healthzPort", flag: "healthz-port"},
	{field: "healthzBindAddress", flag: "healthz-bind-address"},
	{field: "oomScoreAdj", flag: "oom-score-adj"},
	{field: "clusterDomain", flag: "cluster-domain"},
	{field: "clusterDNS", flag: "cluster-dns"},
	{field: "streamingConnectionIdleTimeout", flag: "streaming-connection-idle-timeout"},
	{field: "nodeStatusUpdateFrequency", flag: "node-status-update-frequency"},
	{field: "nodeStatusReportFrequency"},
	{field: "nodeLeaseDurationSeconds"},
	{field: "imageMinimumGCAge", flag: "minimum-image-ttl-duration"},
	{field: "imageMaximumGCAge"},
	{field: "imageGCHighThresholdPercent", flag: "image-gc-high-threshold"},
	{field: "imageGCLowThresholdPercent", flag: "image-gc-low-threshold"},
	{field: "volumeStatsAggPeriod", flag: "volume-stats-agg-period"},
	{field: "kubeletCgroups", flag: "kubelet-cgroups"},
	{field: "systemCgroups", flag: "system-cgroups", warning: "only selects the cgroup of the system container misc: no process is moved into it"},
	{field: "cgroupRoot", flag: "cgroup-root"},
	{field: "cgroupsPerQOS", flag: "cgroups-per-qos", warning: noEffect + "pods always have cgroups of their own"},
	{field: "cgroupDriver", flag: "cgroup-driver"},
	{field: "cpuManagerPolicy", flag: "cpu-manager-policy", instead: noPinning},
	{field: "singleProcessOOMKill"},
	{field: "cpuManagerPolicyOptions", flag: "cpu-manager-policy-options", instead: noPinning},
	{field: "cpuManagerReconcilePeriod", flag: "cpu-manager-reconcile-period", warning: noManagers},
	{field: "memoryManagerPolicy", flag: "memory-manager-policy", instead: noPinning},
	{field: "topologyManagerPolicy", flag: "topology-manager-policy", instead: noPinning},
	{field: "topologyManagerScope", flag: "topology-manager-scope", warning: noManagers},
	{field: "topologyManagerPolicyOptions", flag: "topology-manager-policy-options", warning: noManagers},
	{field: "qosReserved", flag: "qos-reserved", warning: noEffect + "it needs the feature gate QOSReserved, which is not supported"},
	{field: "runtimeRequestTimeout", flag: "runtime-request-timeout"},
	{field: "hairpinMode", flag: "hairpin-mode", warning: noEffect + "as upstream, the runtime's CNI configuration decides"},
	{field: "maxPods", flag: "max-pods"},
	{field: "podCIDR", flag: "pod-cidr"},
	{field: "podPidsLimit", flag: "pod-max-pids"},
	{field: "resolvConf", flag: "resolv-conf"},
	{field: "runOnce", flag: "runonce", instead: removeIt + "use `holdfast run` to run one pod to completion"},
	{field: "cpuCFSQuota", flag: "cpu-cfs-quota"},
	{field: "cpuCFSQuotaPeriod", flag: "cpu-cfs-quota-period"},
	{field: "nodeStatusMaxImages", flag: "node-status-max-images"},
	{field: "maxOpenFiles", flag: "max-open-files"},
	{field: "contentType", flag: "kube-api-content-type", warning: noEffect + "protobuf is used wherever the API supports it"},
	{field: "kubeAPIQPS", flag: "kube-api-qps"},
	{field: "kubeAPIBurst", flag: "kube-api-burst"},
	{field: "serializeImagePulls", flag: "serialize-image-pulls"},
	{field: "maxParallelImagePulls"},
	{field: "evictionHard", flag: "eviction-hard"},
	{field: "evictionSoft", flag: "eviction-soft"},
	{field: "evictionSoftGracePeriod", flag: "eviction-soft-grace-period"},
	{field: "evictionPressureTransitionPeriod", flag: "eviction-pressure-transition-period"},
	{field: "evictionMaxPodGracePeriod", flag: "eviction-max-pod-grace-period"},
	{field: "evictionMinimumReclaim", flag: "eviction-minimum-reclaim"},
	{field: "mergeDefaultEvictionSettings"},
	{field: "podsPerCore", flag: "pods-per-core"},
	{field: "enableControllerAttachDetach", flag: "enable-controller-attach-detach", warning: noEffect + "volumes are attached by the cluster's controller"},
	{field: "protectKernelDefaults", flag: "protect-kernel-defaults"},
	{field: "makeIPTablesUtilChains", flag: "make-iptables-util-chains"},
	{field: "iptablesMasqueradeBit", warning: noEffect + "the upstream kubelet ignores it too; kube-proxy has a field of that name"},
	{field: "iptablesDropBit", warning: noEffect + "the upstream kubelet ignores it too"},
	{field: "featureGates", flag: "feature-gates"},
	{field: "failSwapOn", flag: "fail-swap-on"},
	{field: "memorySwap.swapBehavior"},
	{field: "containerLogMaxSize", flag: "container-log-max-size"},
	{field: "containerLogMaxFiles", flag: "container-log-max-files"},
	{field: "containerLogMaxWorkers"},
	{field: "containerLogMonitorInterval"},
	{field: "configMapAndSecretChangeDetectionStrategy"},
	{field: "systemReserved", flag: "system-reserved"},
	{field: "kubeReserved", flag: "kube-reserved"},
	{field: "reservedSystemCPUs", flag: "reserved-cpus"},
	{field: "showHiddenMetricsForVersion", warning: noEffect + "no metrics are hidden"},
	{field: "systemReservedCgroup", flag: "system-reserved-cgroup"},
	{field: "kubeReservedCgroup", flag: "kube-reserved-cgroup"},
	{field: "enforceNodeAllocatable", flag: "enforce-node-allocatable"},
	{field: "allowedUnsafeSysctls", flag: "allowed-unsafe-sysctls"},
	{field: "defaultPodSysctls", instead: removeIt + "set securityContext.sysctls in the pods"},
	{field: "volumePluginDir", flag: "volume-plugin-dir", warning: noEffect + "FlexVolume is not supported, and a pod that uses it does not start"},
	{field: "providerID", flag: "provider-id"},
	{field: "kernelMemcgNotification", flag: "kernel-memcg-notification", warning: noEffect + "memory is measured every ten seconds"},
	{field: "logging.format", flag: "logging-format"},
	{field: "logging.flushFrequency", flag: "log-flush-frequency", warning: noLogOptions, also: []string{"5000000000"}},
	{field: "logging.verbosity", flag: "v"},
	{field: "logging.vmodule", flag: "vmodule", warning: noEffect + "logging.verbosity applies to all components"},
	{field: "logging.options.text.splitStream", flag: "log-text-split-stream", warning: noLogOptions},
	{field: "logging.options.text.infoBufferSize", flag: "log-text-info-buffer-size", warning: noLogOptions},
	{field: "logging.options.json.splitStream", flag: "log-json-split-stream", warning: noLogOptions},
	{field: "logging.options.json.infoBufferSize", flag: "log-json-info-buffer-size", warning: noLogOptions},
	{field: "enableSystemLogHandler"},
	{field: "enableSystemLogQuery"},
	{field: "shutdownGracePeriod"},
	{field: "shutdownGracePeriodCriticalPods"},
	{field: "shutdownGracePeriodByPodPriority"},
	{field: "crashLoopBackOff.maxContainerRestartPeriod"},
	{field: "reservedMemory", flag: "reserved-memory", warning: noManagers},
	{field: "enableProfilingHandler"},
	{field: "enableDebugFlagsHandler"},
	{field: "seccompDefault", flag: "seccomp-default"},
	{field: "memoryThrottlingFactor", warning: noEffect + "containers get no memory.high"},
	{field: "memoryReservationPolicy", instead: removeIt + "containers get no memory.min or memory.low"},
	{field: "registerWithTaints", flag: "register-with-taints"},
	{field: "registerNode", flag: "register-node"},
	{field: "tracing", warning: noEffect + "no traces are exported"},
	{field: "localStorageCapacityIsolation", flag: "local-storage-capacity-isolation", warning: noEffect + "ephemeral storage is always accounted"},
	{field: "containerRuntimeEndpoint", flag: "container-runtime-endpoint"},
	{field: "imageServiceEndpoint", flag: "image-service-endpoint"},
	{field: "failCgroupV1", flag: "fail-cgroupv1"},
	{field: "userNamespaces.idsPerPod"},
}

// A reportFunc records one problem with a field.
type reportFunc func(field, format string, args ...any)

// checkRules rejects or warns about the unimplemented fields that are set.
func checkRules(k *v1beta1.KubeletConfiguration, reject, warn reportFunc) error {
	var actual, byDefault map[string]any
	standard := Default()
	if err := convert(k, &actual); err != nil {
		return err
	}
	if err := convert(&standard, &byDefault); err != nil {
		return err
	}
	for _, r := range rules {
		if r.supported() {
			continue
		}
		got, err := r.value(actual)
		if err != nil {
			return err
		}
		want, err := r.value(byDefault)
		if err != nil {
			return err
		}
		switch {
		case got == want || slices.Contains(r.also, got):
		case r.instead != "":
			reject(r.field, "%s is not supported: %s", got, r.instead)
		default:
			warn(r.field, "%s", r.warning)
		}
	}
	return nil
}

// value returns the field's value in document as JSON, or "" if it is absent.
func (r rule) value(document map[string]any) (string, error) {
	value, ok := lookup(document, r.field)
	if !ok {
		return "", nil
	}
	data, err := json.Marshal(value)
	if err != nil {
		return "", fmt.Errorf("field %s: %w", r.field, err)
	}
	return string(data), nil
}
