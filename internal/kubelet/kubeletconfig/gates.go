package kubeletconfig

import (
	"slices"
	"strings"

	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/component-base/featuregate"
	_ "k8s.io/kubernetes/pkg/features" // makes the gates known
)

// checkGates reports feature gates that are unknown or differ from their default. Holdfast switches
// nothing by feature gates.
func checkGates(gates map[string]bool, serverTLSBootstrap bool, report reportFunc) {
	if len(gates) == 0 {
		return
	}
	known := utilfeature.DefaultMutableFeatureGate.GetAll()
	for name, on := range gates {
		field := "featureGates." + name
		gate, ok := known[featuregate.Feature(name)]
		switch {
		case name == "AllAlpha" && !on: // the default
		case name == "RotateKubeletServerCertificate" && !serverTLSBootstrap: // has no effect without serverTLSBootstrap
		case name == "AllAlpha" || name == "AllBeta":
			report(field, "%t is not supported: remove it; feature gates cannot be changed", on)
		case !ok:
			report(field, "unknown feature gate in Kubernetes %s: remove it%s", upstreamVersion, suggestGate(name, known))
		case on != gate.Default:
			report(field, "%t is not supported: remove it; feature gates cannot be changed, and this one is %t", on, gate.Default)
		}
	}
}

// upstreamVersion is the Kubernetes version whose configuration this package reads.
const upstreamVersion = "1.37"

// suggestGate returns a hint if a known gate differs from name only in case.
func suggestGate(name string, known map[featuregate.Feature]featuregate.FeatureSpec) string {
	var names []string
	for gate := range known {
		if strings.EqualFold(string(gate), name) {
			names = append(names, string(gate))
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "; did you mean " + slices.Min(names) + "?"
}
