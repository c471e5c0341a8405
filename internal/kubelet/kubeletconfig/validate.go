package kubeletconfig

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/component-helpers/node/util/sysctl"
	"k8s.io/kubelet/config/v1beta1"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper"
	corevalidation "k8s.io/kubernetes/pkg/apis/core/validation"
	"k8s.io/utils/cpuset"
	netutils "k8s.io/utils/net"

	"github.com/holdfast-dev/holdfast/internal/kubelet/images/pullauth"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
)

// Validate returns the values that the upstream kubelet would reject, and those that are
// meaningless. k must have its defaults applied. Eviction settings are validated where they are
// parsed.
func Validate(k *v1beta1.KubeletConfiguration) error {
	var errs []error
	validate(k, func(field, format string, args ...any) {
		errs = append(errs, fielderror.Errorf(field, format, args...))
	})
	return errors.Join(errs...)
}

// all reports each [fielderror.Error] that err joins.
func (report reportFunc) all(err error) {
	for _, e := range fielderror.Split(err) {
		report(e.Field, "%v", e.Err)
	}
}

// validate is Validate with a callback.
func validate(k *v1beta1.KubeletConfiguration, report reportFunc) {
	validateNumbers(k, report)
	validateChoices(k, report)
	validateTimes(k, report)
	validateAddresses(k, report)
	validatePaths(k, report)
	validateImages(k, report)
	validateSysctls(k, report)
	validateShutdown(k, report)
	validateTaints(k.RegisterWithTaints, report)
	validateReserved(k, report)
	validateEnforcement(k, report)
}

func validateNumbers(k *v1beta1.KubeletConfiguration, report reportFunc) {
	const unbounded, maxPort = math.MaxInt64, 65535
	for _, n := range []struct {
		field            string
		value, low, high int64
	}{
		{"port", int64(k.Port), 1, maxPort},
		{"readOnlyPort", int64(k.ReadOnlyPort), 0, maxPort},
		{"healthzPort", int64(*k.HealthzPort), 0, maxPort},
		{"registryPullQPS", int64(*k.RegistryPullQPS), 0, unbounded},
		{"registryBurst", int64(k.RegistryBurst), 0, unbounded},
		{"eventRecordQPS", int64(*k.EventRecordQPS), 0, unbounded},
		{"eventBurst", int64(k.EventBurst), 0, unbounded},
		{"kubeAPIQPS", int64(*k.KubeAPIQPS), 0, unbounded},
		{"kubeAPIBurst", int64(k.KubeAPIBurst), 0, unbounded},
		{"nodeLeaseDurationSeconds", int64(k.NodeLeaseDurationSeconds), 1, unbounded},
		{"nodeStatusMaxImages", int64(*k.NodeStatusMaxImages), -1, unbounded},
		{"maxPods", int64(k.MaxPods), 0, unbounded},
		{"maxOpenFiles", k.MaxOpenFiles, 0, unbounded},
		{"oomScoreAdj", int64(*k.OOMScoreAdj), -1000, 1000},
		{"podsPerCore", int64(k.PodsPerCore), 0, unbounded},
		{"iptablesMasqueradeBit", int64(*k.IPTablesMasqueradeBit), 0, 31},
		{"iptablesDropBit", int64(*k.IPTablesDropBit), 0, 31},
		{"imageGCHighThresholdPercent", int64(*k.ImageGCHighThresholdPercent), 0, 100},
		{"imageGCLowThresholdPercent", int64(*k.ImageGCLowThresholdPercent), 0, 100},
		{"containerLogMaxFiles", int64(*k.ContainerLogMaxFiles), 2, unbounded},
		{"containerLogMaxWorkers", int64(*k.ContainerLogMaxWorkers), 1, unbounded},
	} {
		switch {
		case n.value >= n.low && n.value <= n.high:
		case n.high == unbounded:
			report(n.field, "%d must be at least %d", n.value, n.low)
		default:
			report(n.field, "%d must be from %d to %d", n.value, n.low, n.high)
		}
	}

	if k.UserNamespaces != nil && k.UserNamespaces.IDsPerPod != nil {
		if n := *k.UserNamespaces.IDsPerPod; n < 65536 || n%65536 != 0 || n > math.MaxUint32 {
			report("userNamespaces.idsPerPod", "%d must be a multiple of 65536, and less than 1<<32", n)
		}
	}
}

func validateChoices(k *v1beta1.KubeletConfiguration, report reportFunc) {
	for _, c := range []struct {
		field, value string
		choices      []string
	}{
		{"authorization.mode", string(k.Authorization.Mode), []string{"AlwaysAllow", "Webhook"}},
		{"cgroupDriver", k.CgroupDriver, []string{"cgroupfs", "systemd"}},
		{"hairpinMode", k.HairpinMode, []string{"promiscuous-bridge", "hairpin-veth", "none"}},
		{"cpuManagerPolicy", k.CPUManagerPolicy, []string{"none", "static"}},
		{"topologyManagerPolicy", k.TopologyManagerPolicy, []string{"none", "best-effort", "restricted", "single-numa-node"}},
		{"topologyManagerScope", k.TopologyManagerScope, []string{"container", "pod"}},
		{"memorySwap.swapBehavior", cmp.Or(k.MemorySwap.SwapBehavior, "NoSwap"), []string{"NoSwap", "LimitedSwap"}},
		{"logging.format", k.Logging.Format, []string{"json", "text"}},
		{"configMapAndSecretChangeDetectionStrategy", string(k.ConfigMapAndSecretChangeDetectionStrategy), []string{"Get", "Cache", "Watch"}},
	} {
		if !slices.Contains(c.choices, c.value) {
			report(c.field, "%q is unknown: use one of %s", c.value, strings.Join(c.choices, ", "))
		}
	}

	if on := k.EnableSystemLogQuery; on != nil && *on && !*k.EnableSystemLogHandler {
		report("enableSystemLogQuery", "needs enableSystemLogHandler: true")
	}
	if factor := k.MemoryThrottlingFactor; factor != nil && (*factor <= 0 || *factor > 1) {
		report("memoryThrottlingFactor", "%v must be more than 0 and at most 1", *factor)
	}
	if size, err := resource.ParseQuantity(k.ContainerLogMaxSize); err != nil {
		report("containerLogMaxSize", "%q is not a size such as 10Mi", k.ContainerLogMaxSize)
	} else if size.IsZero() {
		report("containerLogMaxSize", "0 would rotate logs constantly: use a size such as 10Mi, or a negative one to disable rotation")
	}
}

func validateTimes(k *v1beta1.KubeletConfiguration, report reportFunc) {
	for _, d := range []struct {
		field            string
		value, low, high time.Duration // high 0 means unbounded
	}{
		{"syncFrequency", k.SyncFrequency.Duration, 100 * time.Millisecond, 0},
		{"fileCheckFrequency", k.FileCheckFrequency.Duration, 100 * time.Millisecond, 0},
		{"httpCheckFrequency", k.HTTPCheckFrequency.Duration, time.Second, 0},
		{"runtimeRequestTimeout", k.RuntimeRequestTimeout.Duration, time.Second, 0},
		{"nodeStatusUpdateFrequency", k.NodeStatusUpdateFrequency.Duration, 100 * time.Millisecond, 0},
		{"nodeStatusReportFrequency", k.NodeStatusReportFrequency.Duration, 100 * time.Millisecond, 0},
		{"streamingConnectionIdleTimeout", k.StreamingConnectionIdleTimeout.Duration, 0, 0},
		{"authentication.webhook.cacheTTL", k.Authentication.Webhook.CacheTTL.Duration, 0, 0},
		{"authorization.webhook.cacheAuthorizedTTL", k.Authorization.Webhook.CacheAuthorizedTTL.Duration, 0, 0},
		{"authorization.webhook.cacheUnauthorizedTTL", k.Authorization.Webhook.CacheUnauthorizedTTL.Duration, 0, 0},
		{"imageMinimumGCAge", k.ImageMinimumGCAge.Duration, 0, 0},
		{"imageMaximumGCAge", k.ImageMaximumGCAge.Duration, 0, 0},
		{"cpuCFSQuotaPeriod", k.CPUCFSQuotaPeriod.Duration, time.Millisecond, time.Second},
		{"containerLogMonitorInterval", k.ContainerLogMonitorInterval.Duration, 3 * time.Second, 0},
		{"crashLoopBackOff.maxContainerRestartPeriod", k.CrashLoopBackOff.MaxContainerRestartPeriod.Duration, time.Second, 5 * time.Minute},
	} {
		switch {
		case d.value < d.low && d.low == 0:
			report(d.field, "%v must not be negative", d.value)
		case d.value < d.low:
			report(d.field, "%v must be at least %v", d.value, d.low)
		case d.high != 0 && d.value > d.high:
			report(d.field, "%v must be at most %v", d.value, d.high)
		}
	}
}

func validateAddresses(k *v1beta1.KubeletConfiguration, report reportFunc) {
	address := func(field, value string) {
		if _, err := netip.ParseAddr(value); err != nil {
			report(field, "%q is not an IP address such as 127.0.0.1", value)
		}
	}

	address("address", k.Address)
	isHostName := len(validation.IsDNS1123Subdomain(strings.ToLower(k.HealthzBindAddress))) == 0
	if !isHostName {
		address("healthzBindAddress", k.HealthzBindAddress)
	}
	for field, endpoint := range map[string]string{
		"containerRuntimeEndpoint": k.ContainerRuntimeEndpoint, "imageServiceEndpoint": cmp.Or(k.ImageServiceEndpoint, "/"),
	} {
		path := strings.TrimPrefix(endpoint, "unix://")
		path = strings.TrimPrefix(path, "unix:")
		if !strings.HasPrefix(path, "/") {
			report(field, "%q is not a socket such as unix:///run/containerd/containerd.sock", endpoint)
		}
	}

	for _, cidr := range split(k.PodCIDR, ",") {
		if _, _, err := netutils.ParseCIDRSloppy(cidr); err != nil {
			report("podCIDR", "%q is not a network such as 10.244.0.0/24", cidr)
		}
	}

	for _, server := range k.ClusterDNS {
		address("clusterDNS", server)
	}
	if k.ClusterDomain != "" {
		for _, msg := range validation.IsDNS1123Subdomain(strings.ToLower(strings.TrimSuffix(k.ClusterDomain, "."))) {
			report("clusterDomain", "%q is not a valid domain name: %s", k.ClusterDomain, msg)
		}
	}
}

func validatePaths(k *v1beta1.KubeletConfiguration, report reportFunc) {
	for field, path := range map[string]string{
		"staticPodPath": k.StaticPodPath, "podLogsDir": k.PodLogsDir, "tlsCertFile": k.TLSCertFile, "tlsPrivateKeyFile": k.TLSPrivateKeyFile,
		"authentication.x509.clientCAFile": k.Authentication.X509.ClientCAFile, "resolvConf": *k.ResolverConfig,
	} {
		// podLogsDir must be clean, because log paths are compared with those that the runtime reports.
		unclean := field == "podLogsDir" && filepath.Clean(path) != strings.TrimRight(path, "/")
		valid := filepath.IsAbs(path) && !unclean
		if path != "" && !valid {
			report(field, "must be an absolute path without . and ..") // the value may be a pasted key
		}
	}
	if (k.TLSCertFile == "") != (k.TLSPrivateKeyFile == "") {
		report("tlsCertFile", "must be set together with tlsPrivateKeyFile")
	}
	_, _, err := ParseTLS(TLSSettingsOf(k))
	report.all(err)
}

func validateImages(k *v1beta1.KubeletConfiguration, report reportFunc) {
	if low, high := *k.ImageGCLowThresholdPercent, *k.ImageGCHighThresholdPercent; low >= high {
		report("imageGCLowThresholdPercent", "%d must be less than imageGCHighThresholdPercent, which is %d", low, high)
	}
	if minAge, maxAge := k.ImageMinimumGCAge.Duration, k.ImageMaximumGCAge.Duration; maxAge > 0 && maxAge <= minAge {
		report("imageMaximumGCAge", "%v must be more than imageMinimumGCAge, which is %v", maxAge, minAge)
	}
	if n := k.MaxParallelImagePulls; n != nil {
		switch {
		case *n < 1:
			report("maxParallelImagePulls", "%d must be at least 1", *n)
		case *n > 1 && *k.SerializeImagePulls:
			report("maxParallelImagePulls", "%d conflicts with serializeImagePulls: set serializeImagePulls: false", *n)
		}
	}
	policy := pullauth.Policy{Kind: k.ImagePullCredentialsVerificationPolicy, Allowlist: k.PreloadedImagesVerificationAllowlist}
	report.all(policy.Check())
}

func validateSysctls(k *v1beta1.KubeletConfiguration, report reportFunc) {
	if err := podadmit.CheckSysctls(k.AllowedUnsafeSysctls); err != nil {
		report("allowedUnsafeSysctls", "%v", err)
	}

	const field = "defaultPodSysctls"
	seen := map[string]bool{}
	for name := range k.DefaultPodSysctls {
		namespace, normalized, _ := sysctl.GetNamespace(name)
		switch {
		case !corevalidation.IsValidSysctlName(name):
			report(field, "%q is not a name such as net.core.somaxconn", name)
		case namespace == sysctl.UnknownNamespace:
			report(field, "%q is not known to be namespaced: set it on the host", name)
		case seen[normalized]:
			report(field, "%q is listed twice", normalized)
		}
		seen[normalized] = true
	}
}

func validateShutdown(k *v1beta1.KubeletConfiguration, report reportFunc) {
	total := k.ShutdownGracePeriod.Duration
	critical := k.ShutdownGracePeriodCriticalPods.Duration
	for field, period := range map[string]time.Duration{"shutdownGracePeriod": total, "shutdownGracePeriodCriticalPods": critical} {
		if period != 0 && period < time.Second {
			report(field, "%v must be 0, or 1s or more", period)
		}
	}

	if critical > total {
		report("shutdownGracePeriodCriticalPods", "%v must not exceed shutdownGracePeriod, which is %v", critical, total)
	}
	hasPeriods := total != 0 || critical != 0
	if hasPeriods && len(k.ShutdownGracePeriodByPodPriority) > 0 {
		report("shutdownGracePeriodByPodPriority", "cannot be combined with shutdownGracePeriod or shutdownGracePeriodCriticalPods")
	}

	seen := map[int32]bool{}
	for i, p := range k.ShutdownGracePeriodByPodPriority {
		field := fmt.Sprintf("shutdownGracePeriodByPodPriority[%d]", i)
		if p.ShutdownGracePeriodSeconds < 0 {
			report(field, "shutdownGracePeriodSeconds %d must not be negative", p.ShutdownGracePeriodSeconds)
		}
		if seen[p.Priority] {
			report(field, "priority %d is listed twice", p.Priority)
		}
		seen[p.Priority] = true
	}
}

func validateTaints(taints []v1.Taint, report reportFunc) {
	const field = "registerWithTaints"
	type identity struct {
		key    string
		effect v1.TaintEffect
	}
	seen := map[identity]bool{}
	for _, t := range taints {
		for _, msg := range validation.IsQualifiedName(t.Key) {
			report(field, "key %q: %s", t.Key, msg)
		}
		for _, msg := range validation.IsValidLabelValue(t.Value) {
			report(field, "value %q of %s: %s", t.Value, t.Key, msg)
		}
		switch t.Effect {
		case v1.TaintEffectNoSchedule, v1.TaintEffectPreferNoSchedule, v1.TaintEffectNoExecute:
		default:
			report(field, "effect %q of %s is unknown: use one of NoSchedule, PreferNoSchedule, NoExecute", t.Effect, t.Key)
		}
		if t.TimeAdded != nil {
			report(field, "timeAdded of %s is set by the cluster: remove it", t.Key)
		}
		id := identity{t.Key, t.Effect}
		if seen[id] {
			report(field, "%s:%s is listed twice", t.Key, t.Effect)
		}
		seen[id] = true
	}
}

func validateReserved(k *v1beta1.KubeletConfiguration, report reportFunc) {
	for field, amounts := range map[string]map[string]string{"kubeReserved": k.KubeReserved, "systemReserved": k.SystemReserved} {
		for name, amount := range amounts {
			if err := checkReserved(v1.ResourceName(name), amount); err != nil {
				report(field, "%v", err)
			}
		}
	}
	if _, err := cpuset.Parse(k.ReservedSystemCPUs); err != nil {
		report("reservedSystemCPUs", "%q is not a list of CPUs such as 0-1,4", k.ReservedSystemCPUs)
	}
	if k.CPUManagerPolicy == "static" {
		validateStaticCPUs(k, report)
	}
	hasCgroup := k.KubeReservedCgroup != "" || k.SystemReservedCgroup != ""
	if k.ReservedSystemCPUs != "" && hasCgroup {
		report("reservedSystemCPUs", "cannot be combined with kubeReservedCgroup or systemReservedCgroup")
	}
}

func checkReserved(name v1.ResourceName, amount string) error {
	q, err := resource.ParseQuantity(amount)
	if err != nil || q.Sign() < 0 {
		return fmt.Errorf("%q of %s is not a quantity such as 500m or 1Gi", amount, name)
	}
	if slices.Contains([]v1.ResourceName{v1.ResourceCPU, v1.ResourceMemory, v1.ResourceEphemeralStorage, "pid"}, name) {
		return nil
	}

	page, err := helper.HugePageSizeFromResourceName(name)
	switch {
	case err != nil || page.Sign() <= 0:
		return fmt.Errorf("%q cannot be reserved: cpu, memory, ephemeral-storage, pid and huge pages such as hugepages-2Mi can", name)
	case q.Value()%page.Value() != 0:
		return fmt.Errorf("%s of %s must be a multiple of the page size", amount, name)
	}
	return nil
}

func validateStaticCPUs(k *v1beta1.KubeletConfiguration, report reportFunc) {
	reservesCPU := func(amounts map[string]string) bool {
		amount, err := resource.ParseQuantity(amounts["cpu"])
		return err == nil && amount.Sign() > 0
	}
	if k.ReservedSystemCPUs == "" && !reservesCPU(k.KubeReserved) && !reservesCPU(k.SystemReserved) {
		report("cpuManagerPolicy", "static needs a reserved CPU, on which the other containers can always run: set reservedSystemCPUs, or cpu in kubeReserved or systemReserved")
	}
	if period := k.CPUManagerReconcilePeriod.Duration; period < 100*time.Millisecond {
		report("cpuManagerReconcilePeriod", "%v must be at least 100ms", period)
	}
}

func validateEnforcement(k *v1beta1.KubeletConfiguration, report reportFunc) {
	const field = "enforceNodeAllocatable"
	cgroups := map[string]string{"kube-reserved": k.KubeReservedCgroup, "system-reserved": k.SystemReservedCgroup}
	for i, entry := range k.EnforceNodeAllocatable {
		reservation, compressible := strings.CutSuffix(entry, "-compressible")
		cgroup, isReservation := cgroups[reservation]
		switch {
		case slices.Contains(k.EnforceNodeAllocatable[:i], entry):
			report(field, "%q is listed twice", entry)
		case entry == "none" && len(k.EnforceNodeAllocatable) > 1:
			report(field, `"none" cannot be combined with other values`)
		case entry == "pods", entry == "none":
		case !isReservation:
			report(field, "%q is unknown: use one of pods, kube-reserved, system-reserved, kube-reserved-compressible, system-reserved-compressible, none", entry)
		case compressible && slices.Contains(k.EnforceNodeAllocatable, reservation):
			report(field, "%q cannot be combined with %q", entry, reservation)
		case cgroup == "":
			report(field, "%q needs a cgroup: set %sReservedCgroup", entry, strings.TrimSuffix(reservation, "-reserved"))
		case filepath.Join("/", cgroup) == "/":
			report(strings.TrimSuffix(reservation, "-reserved")+"ReservedCgroup", "the root cgroup cannot be limited: name one such as /system.slice")
		}
	}
	if k.SystemCgroups == "/" {
		report("systemCgroups", "must not be the root cgroup")
	}
}
