// Package staticpod defines static pods, which come from a file or URL instead of the API, and the
// mirror pods that represent them in the API.
//
// Names, annotations and the toleration match the upstream kubelet's. The UID does not: it is
// derived from the manifest as written, so that neither moving a file nor a release with new API
// defaults restarts a pod.
//
// All functions are pure.
package staticpod

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Pod annotations, with upstream's names.
const (
	// SourceAnnotation is the source that a pod came from.
	SourceAnnotation = "kubernetes.io/config.source"
	// HashAnnotation is a static pod's UID. It distinguishes the current mirror from the mirror of an
	// older version.
	HashAnnotation = "kubernetes.io/config.hash"
	// SeenAnnotation is when the node first saw the pod, as [TimeFormat].
	SeenAnnotation = "kubernetes.io/config.seen"
	// MirrorAnnotation marks a mirror pod and contains the static pod's hash.
	MirrorAnnotation = "kubernetes.io/config.mirror"
)

// RevisionAnnotation is the hash of a manifest that sets its own UID. It distinguishes the
// versions of such a pod, which all have the same [HashAnnotation].
const RevisionAnnotation = "holdfast.dev/config.revision"

// EmptyKeysAnnotation lists, on a mirror pod, the static pod's labels, annotations and node
// selectors whose value is empty. The hash ignores empty values, so editing them restarts no pod.
const EmptyKeysAnnotation = "holdfast.dev/config.empty-keys"

// TimeFormat is RFC 3339 with fixed-width nanoseconds, the format of the upstream kubelet's
// timestamps.
const TimeFormat = "2006-01-02T15:04:05.000000000Z07:00"

// Pod sources, with upstream's names.
const (
	SourceFile = "file"
	SourceHTTP = "http"
	SourceAPI  = "api"
	SourceAll  = "*"
)

// New returns the pod that the node runs for a manifest. It is a modified copy of pod, the decoded
// and defaulted manifest. written is the manifest as JSON; see [UID].
func New(pod *corev1.Pod, written []byte, node, source string) (*corev1.Pod, error) {
	hash, err := UID(written, node, source)
	if err != nil {
		return nil, err
	}
	p := pod.DeepCopy()
	p.UID = cmp.Or(pod.UID, hash)
	p.Name = Name(pod.Name, node)
	if p.Namespace == "" {
		p.Namespace = metav1.NamespaceDefault
	}
	p.Spec.NodeName = node

	if p.Annotations == nil {
		p.Annotations = map[string]string{}
	}
	maps.DeleteFunc(p.Annotations, func(name, _ string) bool { return isKubeletAnnotation(name) })
	p.Annotations[SourceAnnotation] = source
	p.Annotations[HashAnnotation] = string(p.UID)
	if pod.UID != "" {
		p.Annotations[RevisionAnnotation] = string(hash)
	}

	if source == SourceFile {
		tolerateAll(p)
	}
	if s := p.Spec.TerminationGracePeriodSeconds; s != nil && *s < 0 {
		*s = 1
	}
	setPriority(p)
	p.Status = corev1.PodStatus{Phase: corev1.PodPending}
	return p, nil
}

// isKubeletAnnotation reports whether the kubelet owns an annotation. Such an annotation in a
// manifest was copied from a running pod, and could make the new pod look like a mirror.
func isKubeletAnnotation(annotation string) bool {
	return slices.Contains([]string{SourceAnnotation, HashAnnotation, SeenAnnotation, MirrorAnnotation, RevisionAnnotation, EmptyKeysAnnotation}, annotation)
}

// tolerateAll makes a pod tolerate every NoExecute taint. That prevents its eviction, which would be
// final because no controller would recreate the pod.
func tolerateAll(p *corev1.Pod) {
	all := corev1.Toleration{Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute}
	if !slices.Contains(p.Spec.Tolerations, all) {
		p.Spec.Tolerations = append(p.Spec.Tolerations, all)
	}
}

// Name returns the name of a manifest's pod on a node.
func Name(name, node string) string { return name + "-" + strings.ToLower(node) }

// IsStatic reports whether a pod came from a source other than the API.
func IsStatic(pod *corev1.Pod) bool {
	source := Source(pod)
	return source != "" && source != SourceAPI
}

// IsMirror reports whether an API pod is the mirror of a static pod.
func IsMirror(pod *corev1.Pod) bool {
	_, ok := pod.Annotations[MirrorAnnotation]
	return ok
}

// Source returns a pod's source, or "" if it is not annotated with one.
func Source(pod *corev1.Pod) string { return pod.Annotations[SourceAnnotation] }

// MirrorOf returns the mirror pod to create for a static pod. The Node owns it, so that it is
// garbage-collected with the Node.
func MirrorOf(pod *corev1.Pod, node string, nodeUID types.UID) *corev1.Pod {
	m := pod.DeepCopy()
	m.UID = ""
	m.ResourceVersion = ""
	m.Annotations[MirrorAnnotation] = pod.Annotations[HashAnnotation]
	if keys := emptyKeys(pod); len(keys) > 0 {
		m.Annotations[EmptyKeysAnnotation] = strings.Join(keys, ",")
	}
	controller := true
	m.OwnerReferences = []metav1.OwnerReference{{
		APIVersion: corev1.SchemeGroupVersion.String(), Kind: "Node", Name: node, UID: nodeUID, Controller: &controller,
	}}
	return m
}

// Mirrors reports whether mirror represents this version of the static pod.
func Mirrors(mirror, pod *corev1.Pod) bool {
	hash, ok := mirror.Annotations[MirrorAnnotation]
	sameHash := ok && hash == pod.Annotations[HashAnnotation]
	sameRevision := mirror.Annotations[RevisionAnnotation] == pod.Annotations[RevisionAnnotation]
	sameName := mirror.Name == pod.Name && mirror.Namespace == pod.Namespace
	return sameHash && sameRevision && sameName && sameEmptyKeys(mirror, pod)
}

// sameEmptyKeys reports whether mirror was created with the empty values that pod has. The mirror's current
// empty values do not prove that, because other clients may add some.
func sameEmptyKeys(mirror, pod *corev1.Pod) bool {
	want := emptyKeys(pod)
	if recorded, ok := mirror.Annotations[EmptyKeysAnnotation]; ok {
		return recorded == strings.Join(want, ",")
	}
	// The annotation is missing if the pod had no empty values, or if Holdfast 0.2.0 created the mirror.
	have := emptyKeys(mirror)
	return !slices.ContainsFunc(want, func(key string) bool { return !slices.Contains(have, key) })
}

// emptyKeys returns the sorted entries of [EmptyKeysAnnotation], such as "label:canary".
func emptyKeys(pod *corev1.Pod) []string {
	var keys []string
	add := func(prefix string, entries map[string]string) {
		for key, value := range entries {
			if value == "" {
				keys = append(keys, prefix+key)
			}
		}
	}
	add("label:", pod.Labels)
	add("annotation:", pod.Annotations)
	add("nodeSelector:", pod.Spec.NodeSelector)
	slices.Sort(keys)
	return keys
}
