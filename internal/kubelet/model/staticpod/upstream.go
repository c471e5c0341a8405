package staticpod

import (
	"encoding/hex"
	"fmt"
	"hash/fnv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubernetes/pkg/apis/core"
	coreconversion "k8s.io/kubernetes/pkg/apis/core/v1"
	"k8s.io/utils/dump"
	kjson "sigs.k8s.io/json"
)

// UpstreamUIDs returns the UIDs that an upstream kubelet of the same minor version may have given
// the pod of a manifest that sets none. location is the manifest's path or URL.
//
// written is the manifest as JSON. Upstream hashes the defaulted pod in its internal form. There are two
// results for a pod in the default namespace, because written does not show whether the manifest named
// that namespace.
func UpstreamUIDs(written []byte, node, source, location string) ([]types.UID, error) {
	var external corev1.Pod
	if err := kjson.UnmarshalCaseSensitivePreserveInts(written, &external); err != nil {
		return nil, fmt.Errorf("compute upstream's pod UID: %w", err)
	}
	coreconversion.SetObjectDefaults_Pod(&external)
	var pod core.Pod
	if err := coreconversion.Convert_v1_Pod_To_core_Pod(&external, &pod, nil); err != nil {
		return nil, fmt.Errorf("compute upstream's pod UID: %w", err)
	}

	origin := "url:" + location
	if source == SourceFile {
		origin = "host:" + node + "file:" + location
	}
	namespaces := []string{pod.Namespace}
	if pod.Namespace == metav1.NamespaceDefault {
		namespaces = append(namespaces, "")
	}

	var uids []types.UID
	for _, namespace := range namespaces {
		pod.Namespace = namespace
		h := fnv.New128a()
		fmt.Fprint(h, dump.ForHash(&pod), origin)
		uids = append(uids, types.UID(hex.EncodeToString(h.Sum(nil))))
	}
	return uids, nil
}

// Adopt gives a pod returned by New the UID under which an upstream kubelet started it. That
// kubelet's mirror pod then represents the pod.
func Adopt(p *corev1.Pod, uid types.UID) {
	p.UID = uid
	p.Annotations[HashAnnotation] = string(uid)
	delete(p.Annotations, RevisionAnnotation)
}
