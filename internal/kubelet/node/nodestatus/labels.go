package nodestatus

import (
	"errors"
	"fmt"
	"maps"
	goruntime "runtime"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	kubeletapis "k8s.io/kubelet/pkg/apis"
)

// CheckLabels validates --node-labels. In the kubernetes.io and k8s.io domains, a kubelet may set
// only the labels that the NodeRestriction admission plugin allows.
func CheckLabels(labels map[string]string) error {
	var unknown []string
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if isKubernetes(key) && !kubeletapis.IsKubeletLabel(key) {
			unknown = append(unknown, key)
		}
		if msgs := validation.IsQualifiedName(key); len(msgs) > 0 {
			errs = append(errs, fmt.Errorf("invalid node labels: '%s' - %s", key, strings.Join(msgs, ", ")))
		}
		if msgs := validation.IsValidLabelValue(labels[key]); len(msgs) > 0 {
			errs = append(errs, fmt.Errorf("invalid node labels: '%s' - %s", labels[key], strings.Join(msgs, ", ")))
		}
	}
	if len(unknown) > 0 {
		errs = append(errs, fmt.Errorf("unknown 'kubernetes.io' or 'k8s.io' labels specified with --node-labels: %v\n"+
			"--node-labels in the 'kubernetes.io' namespace must begin with an allowed prefix (%s) or be in the specifically allowed set (%s)",
			unknown, strings.Join(kubeletapis.KubeletLabelNamespaces(), ", "), strings.Join(kubeletapis.KubeletLabels(), ", ")))
	}
	return errors.Join(errs...)
}

// isKubernetes reports whether a key is in a Kubernetes domain.
func isKubernetes(key string) bool {
	domain, _, prefixed := strings.Cut(key, "/")
	if !prefixed {
		return false
	}
	for _, own := range []string{"kubernetes.io", "k8s.io"} {
		if domain == own || strings.HasSuffix(domain, "."+own) {
			return true
		}
	}
	return false
}

// NewLabels returns the labels of a new Node: the standard ones, overridden by extra.
func NewLabels(hostname string, extra map[string]string) map[string]string {
	labels := PlatformLabels()
	labels[v1.LabelHostname] = hostname
	labels[kubeletapis.LabelOS] = goruntime.GOOS
	labels[kubeletapis.LabelArch] = goruntime.GOARCH
	maps.Copy(labels, extra)
	return labels
}

// PlatformLabels returns the labels that are corrected whenever they differ from the host.
func PlatformLabels() map[string]string {
	return map[string]string{v1.LabelOSStable: goruntime.GOOS, v1.LabelArchStable: goruntime.GOARCH}
}

// reconciled lists the labels that are also set on an existing Node, as upstream does. All others
// are set only at creation, so that an administrator's changes persist.
var reconciled = []string{
	v1.LabelHostname,
	v1.LabelTopologyZone, v1.LabelTopologyRegion,
	v1.LabelFailureDomainBetaZone, v1.LabelFailureDomainBetaRegion,
	v1.LabelInstanceTypeStable, v1.LabelInstanceType,
	v1.LabelOSStable, v1.LabelArchStable,
	kubeletapis.LabelOS, kubeletapis.LabelArch,
}

// ReconciledLabels returns the subset of labels to set on an existing Node.
func ReconciledLabels(labels map[string]string) map[string]string {
	all := map[string]string{}
	for _, key := range reconciled {
		if value := labels[key]; value != "" {
			all[key] = value
		}
	}
	return all
}
