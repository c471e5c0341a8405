package pitfalls

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/localapi/podgates"
)

// Ineffective warns of what does not have its written effect. Unlike the warnings of [Find], a node reports these too.
func Ineffective(docs []manifest.Document) []health.Problem {
	var warnings []health.Problem
	for _, d := range docs {
		warnings = append(warnings, manifest.CheckCapabilities(d)...)
		warnings = append(warnings, manifest.CheckVariables(d)...)
		warnings = append(warnings, podgates.Warnings(d)...)
		warnings = append(warnings, generatedVariables(d)...)
		warnings = append(warnings, k3sSettings(d, docs)...)
	}
	return warnings
}

// k3sSettings warns of a ConfigMap that configures a component of k3s, unless the owner runs that component too.
func k3sSettings(d manifest.Document, docs []manifest.Document) []health.Problem {
	if d.Key.Kind != "ConfigMap" || d.Key.Namespace != metav1.NamespaceSystem {
		return nil
	}
	var component string
	var equivalent shellword.Remedy
	switch d.Key.Name {
	case "coredns", "coredns-custom":
		component, equivalent = "CoreDNS", "dns.hosts, dns.rewrites or dns.forwardZones"
	case "local-path-config":
		component, equivalent = "local-path-provisioner", "disks.directoryClassMap.local-path.hostDir"
	default:
		return nil
	}

	isMounted := slices.ContainsFunc(docs, func(user manifest.Document) bool {
		pod, _ := user.Pod()
		return pod != nil && user.Key.Namespace == d.Key.Namespace && slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
			return v.ConfigMap != nil && v.ConfigMap.Name == d.Key.Name
		})
	})
	if isMounted {
		return nil
	}
	return []health.Problem{d.Warning(health.IneffectiveField, "metadata.name", "it has no effect: it configures k3s's "+component+", which this node does not run",
		"set "+equivalent+" in the node's configuration instead, and remove this object")}
}
