package kubeletconfig

import (
	"encoding/json"
	"fmt"
	"slices"

	"k8s.io/kubelet/config/v1beta1"
)

// A rule says how a configuration field, including its subfields, is treated if it differs from its
// default. A field with neither a warning nor a rejection is supported.
type rule struct {
	field string // `authentication.x509.clientCAFile`
	flag  string // upstream's flag for the field, without dashes; may be empty
	usage string // the help text of a supported flag

	// warning follows the field's name. It is for a field that is not implemented and on which no
	// workload depends.
	warning string
	// rejection rejects the field, and says why and what to do. It is for a field that is not
	// implemented and on which a workload would depend.
	rejection string
	// alsoDefault lists, as JSON, further values that count as the default.
	alsoDefault []string
}

func (r rule) supported() bool { return r.warning == "" && r.rejection == "" }

// Explanations shared by several rules.
const (
	removeIt     = "remove it; "
	noEffect     = "has no effect: "
	oneNUMANode  = noEffect + "the topology policies are supported only with one NUMA node"
	noLogOptions = noEffect + "logs are written to standard error unbuffered"
)

// rules covers every field of KubeletConfiguration except apiVersion and kind, in declaration
// order.
var rules = []rule{
	{field: "enableServer", flag: "enable-server", usage: "serve the kubelet API"},
	{field: "staticPodPath", flag: "pod-manifest-path", usage: "directory of static pod manifests, or one manifest"},
	{field: "podLogsDir"},
	{field: "syncFrequency", flag: "sync-frequency", usage: "longest time between two syncs of a pod"},
	{field: "fileCheckFrequency", flag: "file-check-frequency", usage: "time between scans of the static pod directory"},
	{field: "httpCheckFrequency", flag: "http-check-frequency", usage: "time between requests to the manifest URL"},
	{field: "staticPodURL", flag: "manifest-url", usage: "URL to read static pods from"},
	{field: "staticPodURLHeader", flag: "manifest-url-header", usage: "headers of the requests to the manifest URL, as NAME:VALUE"},
	{field: "address", flag: "address", usage: "IP address on which the kubelet API listens"},
	{field: "port", flag: "port", usage: "port of the kubelet API"},
	{field: "readOnlyPort", flag: "read-only-port", usage: "port of the read-only API without authentication, 0 for none"},
	{field: "tlsCertFile", flag: "tls-cert-file", usage: "serving certificate of the kubelet API"},
	{field: "tlsPrivateKeyFile", flag: "tls-private-key-file", usage: "private key of the serving certificate"},
	{field: "tlsCipherSuites", flag: "tls-cipher-suites", usage: "cipher suites that the kubelet API accepts, by their names in Go"},
	{field: "tlsCurvePreferences"},
	{field: "tlsMinVersion", flag: "tls-min-version", usage: "oldest TLS version that the kubelet API accepts, such as VersionTLS13"},
	{field: "rotateCertificates", flag: "rotate-certificates", usage: "renew the client certificate before it expires"},
	{field: "serverTLSBootstrap", flag: "rotate-server-certificates", usage: "request the serving certificate from the cluster, and renew it"},
	{field: "authentication.x509.clientCAFile", flag: "client-ca-file", usage: "CAs that client certificates are verified against"},
	{field: "authentication.webhook.enabled", flag: "authentication-token-webhook", usage: "authenticate bearer tokens through the API server"},
	{field: "authentication.webhook.cacheTTL", flag: "authentication-token-webhook-cache-ttl", usage: "how long the result of a token review is cached"},
	{field: "authentication.anonymous.enabled", flag: "anonymous-auth", usage: "treat requests without credentials as user system:anonymous instead of rejecting them"},
	{field: "authorization.mode", flag: "authorization-mode", usage: "Webhook to authorize requests through the API server, or AlwaysAllow"},
	{field: "authorization.webhook.cacheAuthorizedTTL", flag: "authorization-webhook-cache-authorized-ttl", usage: "how long a permission is cached"},
	{field: "authorization.webhook.cacheUnauthorizedTTL", flag: "authorization-webhook-cache-unauthorized-ttl", usage: "how long a denial is cached"},
	{field: "registryPullQPS", flag: "registry-qps", usage: "image pulls started per second, 0 for no limit"},
	{field: "registryBurst", flag: "registry-burst", usage: "number of image pulls that may start at once"},
	{field: "imagePullCredentialsVerificationPolicy"},
	{field: "preloadedImagesVerificationAllowlist"},
	{field: "eventRecordQPS", flag: "event-qps", usage: "events sent per second"},
	{field: "eventBurst", flag: "event-burst", usage: "number of events that may be sent at once"},
	{field: "enableDebuggingHandlers", flag: "enable-debugging-handlers", usage: "serve logs, exec, attach and port forwarding"},
	{field: "enableContentionProfiling", flag: "contention-profiling", usage: "also profile blocking, if profiling is enabled"},
	{field: "healthzPort", flag: "healthz-port", usage: "port of the health endpoint, 0 for none"},
	{field: "healthzBindAddress", flag: "healthz-bind-address", usage: "IP address of the health endpoint"},
	{field: "oomScoreAdj", flag: "oom-score-adj", usage: "the kubelet's oom_score_adj, from -1000 to 1000"},
	{field: "clusterDomain", flag: "cluster-domain", usage: "DNS domain of the cluster, for the pods' search list"},
	{field: "clusterDNS", flag: "cluster-dns", usage: "addresses of the cluster's DNS servers, for pods"},
	{field: "streamingConnectionIdleTimeout", flag: "streaming-connection-idle-timeout", usage: "time after which an idle exec, attach or port forward is closed"},
	{field: "nodeStatusUpdateFrequency", flag: "node-status-update-frequency", usage: "time between checks of the Node's status"},
	{field: "nodeStatusReportFrequency"},
	{field: "nodeLeaseDurationSeconds"},
	{field: "imageMinimumGCAge", flag: "minimum-image-ttl-duration", usage: "age below which an unused image is not removed"},
	{field: "imageMaximumGCAge"},
	{field: "imageGCHighThresholdPercent", flag: "image-gc-high-threshold", usage: "disk usage, in percent, at which unused images are removed"},
	{field: "imageGCLowThresholdPercent", flag: "image-gc-low-threshold", usage: "disk usage, in percent, at which the removal of images stops"},
	{field: "volumeStatsAggPeriod", flag: "volume-stats-agg-period", usage: "time between measurements of a volume's usage"},
	{field: "kubeletCgroups", flag: "kubelet-cgroups", usage: "cgroup of the kubelet process"},
	{field: "systemCgroups", flag: "system-cgroups", warning: "only selects the cgroup of the system container misc: no process is moved into it"},
	{field: "cgroupRoot", flag: "cgroup-root", usage: "cgroup below which the pods' cgroups are created"},
	{field: "cgroupsPerQOS", flag: "cgroups-per-qos", warning: noEffect + "pods always have cgroups of their own"},
	{field: "cgroupDriver", flag: "cgroup-driver", usage: "cgroupfs or systemd, if the container runtime does not report its driver"},
	{field: "cpuManagerPolicy", flag: "cpu-manager-policy", usage: "none, or static to give exclusive CPUs to Guaranteed pods that request whole ones"},
	{field: "singleProcessOOMKill"},
	{field: "cpuManagerPolicyOptions", flag: "cpu-manager-policy-options", rejection: removeIt + "the static policy has no options: run pods that need them on other nodes"},
	{field: "cpuManagerReconcilePeriod", flag: "cpu-manager-reconcile-period", usage: "time between checks of the containers' CPUs under the static policy"},
	{field: "memoryManagerPolicy", flag: "memory-manager-policy", rejection: removeIt + "memory pinning is not implemented: run such pods on other nodes"},
	{field: "topologyManagerPolicy", flag: "topology-manager-policy", usage: "none, or on a host with one NUMA node best-effort, restricted or single-numa-node"},
	{field: "topologyManagerScope", flag: "topology-manager-scope", warning: oneNUMANode},
	{field: "topologyManagerPolicyOptions", flag: "topology-manager-policy-options", warning: oneNUMANode},
	{field: "qosReserved", flag: "qos-reserved", warning: noEffect + "it needs the feature gate QOSReserved, which is not supported"},
	{field: "runtimeRequestTimeout", flag: "runtime-request-timeout", usage: "timeout of requests to the container runtime, except pulls and streams"},
	{field: "hairpinMode", flag: "hairpin-mode", warning: noEffect + "as upstream, the runtime's CNI configuration decides"},
	{field: "maxPods", flag: "max-pods", usage: "number of pods that the node admits"},
	{field: "podCIDR", flag: "pod-cidr", usage: "subnet of pod addresses, for a kubelet without an API server"},
	{field: "podPidsLimit", flag: "pod-max-pids", usage: "number of processes that one pod may have, -1 for no limit"},
	{field: "resolvConf", flag: "resolv-conf", usage: "resolver configuration that the pods' own is based on"},
	{field: "runOnce", flag: "runonce", rejection: removeIt + "use `holdfast run` to run one pod to completion"},
	{field: "cpuCFSQuota", flag: "cpu-cfs-quota", usage: "enforce the CPU limits of containers"},
	{field: "cpuCFSQuotaPeriod", flag: "cpu-cfs-quota-period", usage: "period over which CPU limits are enforced"},
	{field: "nodeStatusMaxImages", flag: "node-status-max-images", usage: "number of images listed in the Node's status, -1 for all"},
	{field: "maxOpenFiles", flag: "max-open-files", usage: "limit of the kubelet's open files"},
	{field: "contentType", flag: "kube-api-content-type", warning: noEffect + "protobuf is used wherever the API supports it"},
	{field: "kubeAPIQPS", flag: "kube-api-qps", usage: "requests sent to the API server per second"},
	{field: "kubeAPIBurst", flag: "kube-api-burst", usage: "number of requests that may be sent to the API server at once"},
	{field: "serializeImagePulls", flag: "serialize-image-pulls", usage: "pull one image at a time"},
	{field: "maxParallelImagePulls"},
	{field: "evictionHard", flag: "eviction-hard", usage: "thresholds at which pods are evicted at once, such as memory.available<100Mi"},
	{field: "evictionSoft", flag: "eviction-soft", usage: "thresholds at which pods are evicted after a grace period"},
	{field: "evictionSoftGracePeriod", flag: "eviction-soft-grace-period", usage: "how long each soft threshold may be exceeded"},
	{field: "evictionPressureTransitionPeriod", flag: "eviction-pressure-transition-period", usage: "how long a pressure condition remains after its cause has ended"},
	{field: "evictionMaxPodGracePeriod", flag: "eviction-max-pod-grace-period", usage: "longest grace period, in seconds, of a pod that a soft threshold evicts"},
	{field: "evictionMinimumReclaim", flag: "eviction-minimum-reclaim", usage: "how much an eviction frees beyond each threshold"},
	{field: "mergeDefaultEvictionSettings"},
	{field: "podsPerCore", flag: "pods-per-core", usage: "number of pods that the node admits for each CPU, 0 for no limit"},
	{field: "enableControllerAttachDetach", flag: "enable-controller-attach-detach", warning: noEffect + "volumes are attached by the cluster's controller"},
	{field: "protectKernelDefaults", flag: "protect-kernel-defaults", usage: "do not start if the kernel's settings differ from those that the kubelet expects"},
	{field: "makeIPTablesUtilChains", flag: "make-iptables-util-chains", usage: "create the iptables chains that other Kubernetes components expect"},
	{field: "iptablesMasqueradeBit", warning: noEffect + "the upstream kubelet ignores it too; kube-proxy has a field of that name"},
	{field: "iptablesDropBit", warning: noEffect + "the upstream kubelet ignores it too"},
	{field: "featureGates", flag: "feature-gates", usage: "Kubernetes features to turn on or off, as NAME=true"},
	{field: "failSwapOn", flag: "fail-swap-on", usage: "do not start on a host with swap"},
	{field: "memorySwap.swapBehavior"},
	{field: "containerLogMaxSize", flag: "container-log-max-size", usage: "size at which a container's log is rotated"},
	{field: "containerLogMaxFiles", flag: "container-log-max-files", usage: "number of log files that a container may have"},
	{field: "containerLogMaxWorkers"},
	{field: "containerLogMonitorInterval"},
	{field: "configMapAndSecretChangeDetectionStrategy"},
	{field: "systemReserved", flag: "system-reserved", usage: "resources withheld from pods for the operating system, such as cpu=200m,memory=500Mi"},
	{field: "kubeReserved", flag: "kube-reserved", usage: "resources withheld from pods for Kubernetes components, such as cpu=200m,memory=500Mi"},
	{field: "reservedSystemCPUs", flag: "reserved-cpus", usage: "CPUs withheld from pods, such as 0-1; their number replaces the reserved CPU"},
	{field: "showHiddenMetricsForVersion", warning: noEffect + "no metrics are hidden"},
	{field: "systemReservedCgroup", flag: "system-reserved-cgroup", usage: "cgroup on which system-reserved is enforced"},
	{field: "kubeReservedCgroup", flag: "kube-reserved-cgroup", usage: "cgroup on which kube-reserved is enforced"},
	{field: "enforceNodeAllocatable", flag: "enforce-node-allocatable", usage: "cgroups whose limits are enforced: pods, kube-reserved, system-reserved, or none"},
	{field: "allowedUnsafeSysctls", flag: "allowed-unsafe-sysctls", usage: "unsafe sysctls that pods may set; a trailing * matches a prefix"},
	{field: "defaultPodSysctls"},
	{field: "volumePluginDir", flag: "volume-plugin-dir", warning: noEffect + "FlexVolume is not supported, and a pod that uses it does not start"},
	{field: "providerID", flag: "provider-id", usage: "the cloud provider's identifier of this host"},
	{field: "kernelMemcgNotification", flag: "kernel-memcg-notification", usage: "evict as soon as a memory threshold is crossed, not at the next periodic check"},
	{field: "logging.format", flag: "logging-format", usage: "text or json"},
	{field: "logging.flushFrequency", flag: "log-flush-frequency", warning: noLogOptions, alsoDefault: []string{"5000000000"}},
	{field: "logging.verbosity", flag: "v", usage: "log verbosity"},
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
	{field: "reservedMemory", flag: "reserved-memory", warning: noEffect + "there is no memory manager"},
	{field: "enableProfilingHandler"},
	{field: "enableDebugFlagsHandler"},
	{field: "seccompDefault", flag: "seccomp-default", usage: "give containers without a seccomp profile the runtime's default one"},
	{field: "memoryThrottlingFactor", warning: noEffect + "containers get no memory.high"},
	{field: "memoryReservationPolicy", rejection: removeIt + "containers get no memory.min or memory.low"},
	{field: "registerWithTaints", flag: "register-with-taints", usage: "taints to register the Node with, as KEY=VALUE:EFFECT"},
	{field: "registerNode", flag: "register-node", usage: "create the Node in the API"},
	{field: "tracing", warning: noEffect + "no traces are exported"},
	{field: "localStorageCapacityIsolation", flag: "local-storage-capacity-isolation", warning: noEffect + "ephemeral storage is always accounted"},
	{field: "containerRuntimeEndpoint", flag: "container-runtime-endpoint", usage: "socket of the container runtime"},
	{field: "imageServiceEndpoint", flag: "image-service-endpoint", usage: "socket of the image service, if it is not the runtime's"},
	{field: "failCgroupV1", flag: "fail-cgroupv1", usage: "do not start on a host with cgroup v1"},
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
		case got == want || slices.Contains(r.alsoDefault, got):
		case r.rejection != "":
			reject(r.field, "%s is not supported: %s", got, r.rejection)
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
