package podvolumes

import (
	"cmp"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// A RefKind is the kind of an API object that a pod refers to.
type RefKind string

// The kinds of objects that pods refer to.
const (
	RefConfigMap        RefKind = "ConfigMap"
	RefSecret           RefKind = "Secret"
	RefClaim            RefKind = "PersistentVolumeClaim"
	RefPersistentVolume RefKind = "PersistentVolume"
	RefServiceAccount   RefKind = "ServiceAccount"
	RefRuntimeClass     RefKind = "RuntimeClass"
	RefTrustBundle      RefKind = "ClusterTrustBundle"
	RefPodCertificate   RefKind = "certificate of pod" // the Ref's name is the pod's

	RefCSIDriver        RefKind = "CSIDriver"
	RefVolumeAttachment RefKind = "VolumeAttachment"
	RefNode             RefKind = "Node"
)

// TrustBundles refers to all ClusterTrustBundles, because pods select them by signer and labels,
// and there are few.
var TrustBundles = Ref{Kind: RefTrustBundle}

// A Ref identifies an API object. Namespace is empty for cluster-scoped objects. An empty Name
// means all objects of the kind.
type Ref struct {
	Kind      RefKind
	Namespace string
	Name      string
}

func (r Ref) String() string {
	if r.Name == "" {
		return string(r.Kind) + "s"
	}
	if r.Namespace == "" {
		return fmt.Sprintf("%s %s", r.Kind, r.Name)
	}
	return fmt.Sprintf("%s %s/%s", r.Kind, r.Namespace, r.Name)
}

// Refs returns, sorted and without duplicates, the objects that a pod refers to: the ConfigMaps,
// Secrets and claims of its volumes, environment and image pulls, its RuntimeClass, and
// TrustBundles if it projects any. Service accounts are omitted because their tokens are requested,
// not watched. Unused volumes count: an ephemeral container may come to use them, and the digest by which
// a workload restarts on changes must stay the same between releases.
func Refs(pod *v1.Pod) []Ref {
	var refs []Ref
	add := func(kind RefKind, name string) {
		if name != "" {
			refs = append(refs, Ref{kind, pod.Namespace, name})
		}
	}

	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		add(RefClaim, workload.ClaimName(pod, v))
		if projectsBundles(v) {
			refs = append(refs, TrustBundles)
		}
		for _, u := range VolumeUses(pod, v) {
			add(u.Object.Kind, u.Object.Name)
		}
	}
	for c := range containers(pod) {
		for _, u := range EnvUses(pod, c) {
			add(u.Object.Kind, u.Object.Name)
		}
	}

	for _, pull := range pod.Spec.ImagePullSecrets {
		add(RefSecret, pull.Name)
	}
	if class := pod.Spec.RuntimeClassName; class != nil && *class != "" {
		refs = append(refs, Ref{Kind: RefRuntimeClass, Name: *class})
	}

	slices.SortFunc(refs, func(a, b Ref) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	return slices.Compact(refs)
}

func projectsBundles(v *v1.Volume) bool {
	return v.Projected != nil && slices.ContainsFunc(v.Projected.Sources, func(s v1.VolumeProjection) bool { return s.ClusterTrustBundle != nil })
}
