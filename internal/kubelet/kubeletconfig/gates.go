package kubeletconfig

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/component-base/featuregate"
	logsapi "k8s.io/component-base/logs/api/v1"
	"k8s.io/kubelet/config/v1beta1"
	_ "k8s.io/kubernetes/pkg/features" // makes the gates known
)

// upstreamVersion is the Kubernetes version whose configuration this package reads.
const upstreamVersion = "1.37"

// The only gates that have an effect.
const (
	// gatePullRecords, if false, sets imagePullCredentialsVerificationPolicy to NeverVerify.
	gatePullRecords = "KubeletEnsureSecretPulledImages"
	// GateVolumeHealth, if true, reports the volume conditions of drivers for earlier CSI versions.
	GateVolumeHealth = "CSIVolumeHealth"
)

// earlyFeatures are the gates that are on by default since Kubernetes 1.38, and whose features Holdfast has.
var earlyFeatures = []string{"DRAOptionalNodeOperations", "DefaultPodSysctls", "InPlacePodVerticalScalingMemoryBackedVolumes"}

// missingFeatures are the gates, off by default, of features that pods would rely on and that
// Holdfast lacks.
var missingFeatures = []string{"AllAlpha", "QOSReserved", "RuntimeClassInImageCriAPI", "VolumeBindMountOptions"}

// removedGates are patterns of the gates that distributions have set and that Kubernetes has since
// removed.
var removedGates = []string{
	"APIPriorityAndFairness", "CSIMigration*", "CloudDualStackNodeIPs", "DevicePlugins", "Disable*CloudProviders", "DisableKubeletCloudCredentialProviders",
	"DownwardAPIHugePages", "EphemeralContainers", "Expand*Volumes", "InTreePlugin*Unregister", "KubeletCredentialProviders", "KubeletPodResources",
	"SeccompDefault", "SidecarContainers", "SupportPodPidsLimit", "TopologyManager",
}

// checkGates reports the feature gates that differ from their default, or are unknown.
func checkGates(k *v1beta1.KubeletConfiguration, reject, warn, reportUnknown reportFunc) error {
	if len(k.FeatureGates) == 0 {
		return nil
	}
	gates := utilfeature.DefaultMutableFeatureGate.DeepCopy()
	if err := logsapi.AddFeatureGates(gates); err != nil {
		return fmt.Errorf("add the logging feature gates: %w", err)
	}

	known := gates.GetAll()
	// needed lists the gates that govern other fields, and whether those fields are set.
	needed := map[string]bool{
		"RotateKubeletServerCertificate":         k.ServerTLSBootstrap,
		"GracefulNodeShutdown":                   k.ShutdownGracePeriod.Duration > 0,
		"GracefulNodeShutdownBasedOnPodPriority": len(k.ShutdownGracePeriodByPodPriority) > 0,
		"DefaultPodSysctls":                      len(k.DefaultPodSysctls) > 0,
	}
	for _, name := range slices.Sorted(maps.Keys(k.FeatureGates)) {
		field := "featureGates." + name
		on := k.FeatureGates[name]
		gate, ok := known[featuregate.Feature(name)]
		gate.Default = gate.Default || slices.Contains(earlyFeatures, name)
		isNeeded, governsField := needed[name]
		switch {
		case !ok && isRemoved(name):
			warn(field, noEffect+"Kubernetes has removed it")
		case !ok:
			reportUnknown(field, "is not a feature gate of Kubernetes %s: remove it%s", upstreamVersion, suggestGate(name, known))
		case on == gate.Default && name != "AllBeta", name == gatePullRecords, name == GateVolumeHealth:
			// The gate has its default, or Holdfast implements it. AllBeta stands for other
			// gates, so its own default says nothing.
		case gate.LockToDefault:
			reject(field, "is locked to %t in Kubernetes %s: remove it", gate.Default, upstreamVersion)
		case on && slices.Contains(missingFeatures, name):
			reject(field, "true is not supported: remove it; run the pods that need it on other nodes")
		case isNeeded:
			reject(field, "false disables a feature that other fields configure: remove the gate or those fields")
		case !governsField:
			warn(field, noEffect+"Holdfast's features are not switched by gates")
		}
	}
	return nil
}

func isRemoved(gate string) bool {
	return slices.ContainsFunc(removedGates, func(pattern string) bool {
		matches, _ := path.Match(pattern, gate) // the patterns are valid
		return matches
	})
}

// suggestGate returns a hint if a known gate differs from name only in case.
func suggestGate(name string, known map[featuregate.Feature]featuregate.FeatureSpec) string {
	for gate := range known {
		if strings.EqualFold(string(gate), name) {
			return "; did you mean " + string(gate) + "?"
		}
	}
	return ""
}
