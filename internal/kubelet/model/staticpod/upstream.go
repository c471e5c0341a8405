package staticpod

import (
	"encoding/hex"
	"errors"
	"fmt"
	"hash/fnv"
	"time"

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
// written is the manifest as JSON. Upstream hashes the defaulted pod in its internal form, including its status.
// There are several results, because written may not show whether the source named the default namespace, and
// whether the pod was an item of a list.
func UpstreamUIDs(written []byte, node, source, location string) ([]types.UID, error) {
	var external corev1.Pod
	if err := kjson.UnmarshalCaseSensitivePreserveInts(written, &external); err != nil {
		return nil, fmt.Errorf("compute upstream's pod UID: %w", err)
	}
	coreconversion.SetObjectDefaults_Pod(&external)
	var single core.Pod
	var list core.PodList // Its conversion keeps an item's apiVersion and kind, which that of a single pod drops.
	if err := errors.Join(
		coreconversion.Convert_v1_Pod_To_core_Pod(&external, &single, nil),
		coreconversion.Convert_v1_PodList_To_core_PodList(&corev1.PodList{Items: []corev1.Pod{external}}, &list, nil),
	); err != nil {
		return nil, fmt.Errorf("compute upstream's pod UID: %w", err)
	}

	forms, origin := []core.Pod{single, list.Items[0]}, "url:"+location
	if source == SourceFile {
		forms, origin = forms[:1], "host:"+node+"file:"+location
	}
	namespaces := []string{external.Namespace}
	if external.Namespace == metav1.NamespaceDefault {
		namespaces = append(namespaces, "")
	}
	_ = time.Local.String() // The hash of a timestamp covers its zone's data, which Go loads on first use.

	var uids []types.UID
	for _, pod := range forms {
		for _, namespace := range namespaces {
			pod.Namespace = namespace
			h := fnv.New128a()
			fmt.Fprint(h, dump.ForHash(&pod), origin)
			uids = append(uids, types.UID(hex.EncodeToString(h.Sum(nil))))
		}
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
