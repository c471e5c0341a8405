// Package lineage decides from the API whether a new pod replaces a pod with which it shares data. The kubelet
// needs that when the old pod's workload is being removed; see package succession. A rename creates the new
// workload first, so the old pod may not be terminating yet.
//
// The package stores nothing and starts no goroutine.
package lineage

import (
	"context"
	"fmt"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
)

// A Resolver relates pods through their workloads. It is safe for concurrent use.
type Resolver struct {
	Metadata metadata.Interface
	// WillPrune is [applier.Applier.WillPrune].
	WillPrune func(manifest.Key, *metav1.PartialObjectMetadata) (bool, error)
	// HelmReplaces reports whether an unfinished change of a release replaces one object by another. It is nil
	// on a node that installs no charts.
	HelmReplaces func(ctx context.Context, release types.NamespacedName, added, removed manifest.Key) (bool, error)
}

// Replaces is a [succession.ReplacesFunc].
func (r Resolver) Replaces(ctx context.Context, successor, old succession.Writer) (bool, error) {
	if !old.Terminating {
		if collected, err := r.awaitsCollection(ctx, old.Pod); collected || err != nil {
			return collected, err
		}
	}

	oldKey, isBuiltIn := keyOf(old.Workload)
	if !isBuiltIn || old.Workload == successor.Workload {
		return false, nil
	}
	oldObject, err := r.get(ctx, oldKey)
	if err != nil {
		return false, err
	}
	if oldObject == nil || oldObject.DeletionTimestamp != nil {
		if old.Terminating {
			return true, nil
		}
		// Either the deletion has happened since the first check, or it has orphaned the pod.
		return r.awaitsCollection(ctx, old.Pod)
	}

	newKey, isBuiltIn := keyOf(successor.Workload)
	if release := applier.ReleaseOf(oldObject); release.Name != "" && r.HelmReplaces != nil {
		return r.HelmReplaces(ctx, release, newKey, oldKey)
	}
	pruned, err := r.WillPrune(oldKey, oldObject)
	if !pruned || !isBuiltIn {
		return pruned, err
	}

	// Pruning may be suspended, so two workloads that both await it must not wait for each other.
	newObject, err := r.get(ctx, newKey)
	if newObject == nil {
		return false, err
	}
	alsoPruned, err := r.WillPrune(newKey, newObject)
	return !alsoPruned, err
}

// awaitsCollection reports whether the garbage collector is about to delete a pod, because its controller or
// that object's controller has been deleted.
func (r Resolver) awaitsCollection(ctx context.Context, obj metav1.Object) (bool, error) {
	const levels = 2 // a ReplicaSet and its Deployment, or a Job and its CronJob
	for range levels {
		refs := obj.GetOwnerReferences()
		if len(refs) != 1 {
			break // any remaining owner retains an object
		}
		key, isBuiltIn := keyOf(workload.Key{Kind: refs[0].Kind, Namespace: obj.GetNamespace(), Name: refs[0].Name})
		if !isBuiltIn || refs[0].APIVersion != resourceOf(key).GroupVersion().String() {
			break
		}

		owner, err := r.get(ctx, key)
		if err != nil {
			return false, err
		}
		if owner == nil || owner.UID != refs[0].UID {
			return true, nil
		}
		if owner.DeletionTimestamp != nil {
			return slices.Contains(owner.Finalizers, metav1.FinalizerDeleteDependents), nil
		}
		obj = owner
	}
	return false, nil
}

// get returns the metadata of a workload, or nil if it does not exist.
func (r Resolver) get(ctx context.Context, key manifest.Key) (*metav1.PartialObjectMetadata, error) {
	obj, err := r.Metadata.Resource(resourceOf(key)).Namespace(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("get %s: %w", key, err)
	}
	return obj, nil
}

// keyOf returns the key of a workload, and whether it is one of Kubernetes' own controllers.
func keyOf(w workload.Key) (key manifest.Key, isBuiltIn bool) {
	key = manifest.Key{Kind: w.Kind, Namespace: w.Namespace, Name: w.Name}
	switch w.Kind {
	case "Deployment", "ReplicaSet", "StatefulSet", "DaemonSet":
		key.Group = "apps"
	case "Job", "CronJob":
		key.Group = "batch"
	}
	return key, key.Group != "" || w.Kind == "ReplicationController"
}

func resourceOf(key manifest.Key) schema.GroupVersionResource {
	return schema.GroupVersionResource{Group: key.Group, Version: "v1", Resource: strings.ToLower(key.Kind) + "s"}
}
