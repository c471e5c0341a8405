// Package skew adapts the kubelet to the version of its cluster's API server.
//
// Kubernetes does not allow a kubelet to be newer than the API server, and tools such as kubeadm
// check the version that each Node reports. In an older cluster the kubelet therefore reports the
// cluster's minor version, as a component of the control plane does with --emulated-version.
//
// The package starts no goroutines.
package skew

import (
	"fmt"

	utilversion "k8s.io/apimachinery/pkg/util/version"
	apiversion "k8s.io/apimachinery/pkg/version"

	"github.com/holdfast-dev/holdfast/internal/version"
)

// maxSkew is the number of minor versions by which an API server may be newer than a kubelet, and
// also the number of older ones that this kubelet emulates.
const maxSkew = 3

// ownVersion returns the minor version of Kubernetes that this binary is built from.
func ownVersion() *utilversion.Version { return minorOf(utilversion.MustParse(version.Kubernetes)) }

func minorOf(v *utilversion.Version) *utilversion.Version {
	return utilversion.MajorMinor(v.Major(), v.Minor())
}

// parse returns the minor version as which an API server behaves.
func parse(info *apiversion.Info) (*utilversion.Version, error) {
	text := info.GitVersion
	if info.EmulationMajor != "" && info.EmulationMinor != "" {
		text = info.EmulationMajor + "." + info.EmulationMinor
	}
	// Providers add suffixes, as in v1.34.1-eks-113cf36, and a "+" to the minor version.
	v, err := utilversion.ParseGeneric(text)
	if err != nil {
		return nil, fmt.Errorf("parse the API server's version: %w", err)
	}
	return minorOf(v), nil
}

// Check returns an error if the kubelet does not support an API server.
func Check(info *apiversion.Info) error {
	server, err := parse(info)
	if err != nil {
		return err
	}
	return checkSupported(server)
}

func checkSupported(server *utilversion.Version) error {
	oldest := ownVersion().SubtractMinor(maxSkew)
	if server.LessThan(oldest) {
		return fmt.Errorf("the control plane has Kubernetes %s, and this kubelet needs %s or later: upgrade the control plane first", server, oldest)
	}
	newest := ownVersion().AddMinor(maxSkew)
	if server.GreaterThan(newest) {
		return fmt.Errorf("the control plane has Kubernetes %s, and this kubelet needs %s or earlier: upgrade Holdfast", server, newest)
	}
	return nil
}

// kubeletVersion returns the version that the kubelet reports to an API server of the given version.
// server is nil if that version is not known.
func kubeletVersion(server *utilversion.Version) string {
	if server == nil || server.AtLeast(ownVersion()) {
		return version.Kubernetes
	}
	// The suffix shows that this is not upstream's first release of that minor version.
	return fmt.Sprintf("v%s.0+holdfast", server)
}
