package applier

import (
	"context"
	"errors"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// hostData is an entry in a list of claims. It stands for the host directories that a release writes. Nothing tells
// the node when their data is given up, so what they may need is retained until the owner deletes it.
const hostData = "hostPath"

// ReleaseClaims returns the claims of a Helm release as NAMESPACE/NAME: those that it
// created, directly or through its objects, and those that its pods mount. A release that writes
// host directories has the further entry "hostPath".
//
// Any object can have Helm's annotations, so only some namespaces count: the release's own, and those in which one
// of keys, the objects that the release lists, may have data. It is safe for concurrent use.
func (a *Applier) ReleaseClaims(ctx context.Context, release types.NamespacedName, keys []manifest.Key) ([]string, error) {
	s, err := a.newSession(ctx)
	if err != nil {
		return nil, err
	}

	namespaces, groups := sets.New(release.Namespace), sets.New[string]()
	for _, listed := range keys {
		key := s.key(manifest.Document{Key: listed})
		kind := kindOf(key)
		isConfiguration := grantsAccess(kind) || kind == configMapKind || kind == secretKind
		if key.Namespace != "" && !isConfiguration {
			namespaces.Insert(key.Namespace)
		}
		groups.Insert(key.Group)
	}
	members := s.newAncestry(
		func(obj metav1.Object) bool { return ReleaseOf(obj) == release },
		func(c collection) bool { return groups.Has(c.kind.Group) },
	)

	names := sets.New[string]()
	for namespace := range namespaces {
		found, err := members.claimsIn(ctx, namespace, release)
		if err != nil {
			return nil, err
		}
		names.Insert(found...)
	}

	// A release that is installed again has no pods yet.
	secrets, err := s.list(ctx, secretKind, release.Namespace)
	if err != nil {
		return nil, err
	}
	for _, secret := range secrets {
		if ReleaseOf(&secret) == release && slices.Contains(strings.Split(secret.Annotations[claimsAnnotation], ","), hostData) {
			names.Insert(hostData)
		}
	}
	return sets.List(names), nil
}

// claimsIn is [Applier.ReleaseClaims] for one namespace. The roots of the ancestry are the objects of the release.
func (a ancestry) claimsIn(ctx context.Context, namespace string, release types.NamespacedName) ([]string, error) {
	claims, err := a.list(ctx, claimKind, namespace)
	if err != nil {
		return nil, err
	}
	statefulSets, err := a.typed.AppsV1().StatefulSets(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	pods, err := a.typed.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}

	var errs []error
	isMember := func(obj metav1.Object) bool {
		ok, err := a.includes(ctx, obj)
		errs = append(errs, err)
		return ok
	}

	patterns := sets.New[string]()
	for _, set := range statefulSets.Items {
		for _, template := range set.Spec.VolumeClaimTemplates {
			if isMember(&set) {
				patterns.Insert(claimPattern(template, set.Name))
			}
		}
	}

	var names []string
	for _, claim := range claims {
		if isEphemeral(&claim) {
			continue
		}
		generated := patterns.Has(withAnyOrdinal(claim.Name))
		labelled := namespace == release.Namespace && claim.Labels["app.kubernetes.io/instance"] == release.Name
		if generated || labelled || isMember(&claim) {
			names = append(names, namespace+"/"+claim.Name)
		}
	}
	for _, pod := range pods.Items {
		if writesHostData(&pod) && isMember(&pod) {
			names = append(names, hostData)
		}
		for _, claim := range workload.PersistentClaims(&pod.Spec) {
			if isMember(&pod) {
				names = append(names, namespace+"/"+claim)
			}
		}
	}
	return names, errors.Join(errs...) // the objects are independent
}

func writesHostData(pod *corev1.Pod) bool {
	return slices.ContainsFunc(poddata.Written(pod.Namespace, &pod.Spec), poddata.HostPath("/").Overlaps)
}
