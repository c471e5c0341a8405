package kubeletconfig

import (
	"encoding/json"
	"fmt"
	"slices"

	"k8s.io/kubelet/config/v1beta1"
)

// A rule says whether a configuration field, including its subfields, is supported.
type rule struct {
	field string // `authentication.x509.clientCAFile`
	flag  string // upstream's flag for the field, without dashes; may be empty

	// instead explains why the field is unsupported and what to do. It is empty for a supported
	// field.
	instead string
	// also lists, as JSON, the values other than the default that an unsupported field may have.
	also []string
}

// Explanations shared by several rules.
const (
	removeIt     = "remove it; "
	noPinning    = removeIt + "CPU, memory and NUMA pinning are not implemented: run such pods on other nodes"
	noExporter   = removeIt + "tracing is not implemented"
	noLogOptions = removeIt + "logs are written to standard error unbuffered"
	noSwap       = removeIt + "under cgroup v2 pods never use swap"
	noMemoryQoS  = removeIt + "containers get no memory.high or memory.min"
)

// rules covers every field of KubeletConfiguration except apiVersion and kind, in declaration
// order.
var rules = []rule{
	{field: "enableServer", flag: "enable-server", instead: removeIt + "the cluster needs the server for logs, exec and metrics"},
	{field: "staticPodPath", flag: "pod-manifest-path"},
	{field: "podLogsDir"},
	{field: "syncFrequency", flag: "sync-frequency", instead: removeIt + "pods are synced on every change and once a minute"},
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
	{field: "kubeletCgroups", flag: "kubelet-cgroups", instead: "remove it; set Slice= in the systemd unit"},
	{field: "systemCgroups", flag: "system-cgroups", instead: removeIt + "system processes are not moved between cgroups"},
	{field: "cgroupRoot", flag: "cgroup-root"},
	{field: "cgroupsPerQOS", flag: "cgroups-per-qos", instead: removeIt + "pods always have cgroups of their own"},
	{field: "cgroupDriver", flag: "cgroup-driver"},
	{field: "cpuManagerPolicy", flag: "cpu-manager-policy", instead: noPinning},
	{field: "singleProcessOOMKill"},
	{field: "cpuManagerPolicyOptions", flag: "cpu-manager-policy-options", instead: noPinning},
	{field: "cpuManagerReconcilePeriod", flag: "cpu-manager-reconcile-period", instead: noPinning},
	{field: "memoryManagerPolicy", flag: "memory-manager-policy", instead: noPinning},
	{field: "topologyManagerPolicy", flag: "topology-manager-policy", instead: noPinning},
	{field: "topologyManagerScope", flag: "topology-manager-scope", instead: noPinning},
	{field: "topologyManagerPolicyOptions", flag: "topology-manager-policy-options", instead: noPinning},
	{field: "qosReserved", flag: "qos-reserved", instead: removeIt + "no resources are reserved per QoS class"},
	{field: "runtimeRequestTimeout", flag: "runtime-request-timeout"},
	{field: "hairpinMode", flag: "hairpin-mode", instead: removeIt + "the runtime manages the pod network: set hairpinMode in its CNI configuration"},
	{field: "maxPods", flag: "max-pods"},
	{field: "podCIDR", flag: "pod-cidr", instead: removeIt + "pod addresses come from the Node, or from the runtime's CNI configuration"},
	{field: "podPidsLimit", flag: "pod-max-pids"},
	{field: "resolvConf", flag: "resolv-conf"},
	{field: "runOnce", flag: "runonce", instead: removeIt + "use `holdfast run` to run one pod to completion"},
	{field: "cpuCFSQuota", flag: "cpu-cfs-quota"},
	{field: "cpuCFSQuotaPeriod", flag: "cpu-cfs-quota-period"},
	{field: "nodeStatusMaxImages", flag: "node-status-max-images"},
	{field: "maxOpenFiles", flag: "max-open-files"},
	{field: "contentType", flag: "kube-api-content-type", instead: removeIt + "protobuf is used wherever the API supports it"},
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
	{field: "enableControllerAttachDetach", flag: "enable-controller-attach-detach", instead: removeIt + "volumes are attached by the cluster's controller"},
	{field: "protectKernelDefaults", flag: "protect-kernel-defaults"},
	{field: "makeIPTablesUtilChains", flag: "make-iptables-util-chains", instead: removeIt + "no iptables utility chains are created", also: []string{"false"}},
	{field: "iptablesMasqueradeBit", instead: removeIt + "the upstream kubelet ignores it too: kube-proxy has a field of that name"},
	{field: "iptablesDropBit", instead: removeIt + "the upstream kubelet ignores it too"},
	{field: "featureGates", flag: "feature-gates"},
	{field: "failSwapOn", flag: "fail-swap-on"},
	{field: "memorySwap.swapBehavior", instead: noSwap, also: []string{`"NoSwap"`}},
	{field: "containerLogMaxSize", flag: "container-log-max-size"},
	{field: "containerLogMaxFiles", flag: "container-log-max-files"},
	{field: "containerLogMaxWorkers"},
	{field: "containerLogMonitorInterval"},
	{field: "configMapAndSecretChangeDetectionStrategy"},
	{field: "systemReserved", flag: "system-reserved"},
	{field: "kubeReserved", flag: "kube-reserved"},
	{field: "reservedSystemCPUs", flag: "reserved-cpus", instead: noPinning},
	{field: "showHiddenMetricsForVersion", instead: removeIt + "no metrics are hidden"},
	{field: "systemReservedCgroup", flag: "system-reserved-cgroup", instead: removeIt + "systemd limits the system cgroup: set MemoryMax= and CPUQuota= on its slice"},
	{field: "kubeReservedCgroup", flag: "kube-reserved-cgroup", instead: removeIt + "systemd limits the kubelet's cgroup: set MemoryMax= and CPUQuota= in its unit"},
	{field: "enforceNodeAllocatable", flag: "enforce-node-allocatable"},
	{field: "allowedUnsafeSysctls", flag: "allowed-unsafe-sysctls"},
	{field: "defaultPodSysctls", instead: removeIt + "set securityContext.sysctls in the pods"},
	{field: "volumePluginDir", flag: "volume-plugin-dir", instead: removeIt + "FlexVolume is not supported: use a CSI driver"},
	{field: "providerID", flag: "provider-id"},
	{field: "kernelMemcgNotification", flag: "kernel-memcg-notification", instead: removeIt + "memory is measured every ten seconds"},
	{field: "logging.format", flag: "logging-format"},
	{field: "logging.flushFrequency", flag: "log-flush-frequency", instead: noLogOptions},
	{field: "logging.verbosity", flag: "v"},
	{field: "logging.vmodule", flag: "vmodule", instead: removeIt + "use logging.verbosity, which applies to all components"},
	{field: "logging.options.text.splitStream", flag: "log-text-split-stream", instead: noLogOptions},
	{field: "logging.options.text.infoBufferSize", flag: "log-text-info-buffer-size", instead: noLogOptions},
	{field: "logging.options.json.splitStream", flag: "log-json-split-stream", instead: noLogOptions},
	{field: "logging.options.json.infoBufferSize", flag: "log-json-info-buffer-size", instead: noLogOptions},
	{field: "enableSystemLogHandler"},
	{field: "enableSystemLogQuery", instead: removeIt + "only whole log files are served", also: []string{"false"}},
	{field: "shutdownGracePeriod"},
	{field: "shutdownGracePeriodCriticalPods"},
	{field: "shutdownGracePeriodByPodPriority"},
	{field: "crashLoopBackOff.maxContainerRestartPeriod"},
	{field: "reservedMemory", flag: "reserved-memory", instead: noPinning},
	{field: "enableProfilingHandler"},
	{field: "enableDebugFlagsHandler"},
	{field: "seccompDefault", flag: "seccomp-default"},
	{field: "memoryThrottlingFactor", instead: noMemoryQoS, also: []string{"0.9"}},
	{field: "memoryReservationPolicy", instead: noMemoryQoS},
	{field: "registerWithTaints", flag: "register-with-taints"},
	{field: "registerNode", flag: "register-node"},
	{field: "tracing", instead: noExporter},
	{field: "localStorageCapacityIsolation", flag: "local-storage-capacity-isolation", instead: removeIt + "ephemeral storage is always accounted"},
	{field: "containerRuntimeEndpoint", flag: "container-runtime-endpoint"},
	{field: "imageServiceEndpoint", flag: "image-service-endpoint"},
	{field: "failCgroupV1", flag: "fail-cgroupv1"},
	{field: "userNamespaces.idsPerPod"},
}

// A reportFunc records one problem with a field.
type reportFunc func(field, format string, args ...any)

// checkRules reports the unsupported fields that are set.
func checkRules(k *v1beta1.KubeletConfiguration, report reportFunc) error {
	var actual, byDefault map[string]any
	standard := Default()
	if err := convert(k, &actual); err != nil {
		return err
	}
	if err := convert(&standard, &byDefault); err != nil {
		return err
	}
	for _, r := range rules {
		if r.instead == "" {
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
		if got != want && !slices.Contains(r.also, got) {
			report(r.field, "%s is not supported: %s", got, r.instead)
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
