package preflight

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/binder"
)

// checkFit holds an edit if the binder would find no place for the required pods of its replacements.
func (r *run) checkFit(ctx context.Context, objects binder.Objects, all []*replacement) error {
	misfits := placeAll(r.preview(objects), all)
	for _, next := range all {
		const message = "its pod would be stopped, and the new pod would not fit the node: "
		if misfit := misfits[next]; misfit != nil {
			r.hold(next.doc, "", message+misfit.String(), fitRemedy(misfit.Reasons))
		}
		if next.required == 0 || next.pod == nil || r.mayProvideDevices(all) {
			continue
		}

		missing, err := r.missingDevices(ctx, next.pod, objects.Node)
		if err != nil {
			return err
		}
		if len(missing) > 0 {
			r.hold(next.doc, "", message+"the node has no "+strings.Join(missing, " and no "),
				"correct the name of the resource, or install its device plugin first; the edit goes ahead once the node has the resource")
		}
	}
	return nil
}

func (r *run) preview(objects binder.Objects) *binder.Preview {
	return binder.NewPreview(objects, r.Settings.PreemptsPods())
}

func fitRemedy(reasons unschedulable.Reasons) shellword.Remedy {
	switch {
	case reasons.Has(unschedulable.Insufficient):
		return `lower resources.requests here or in another workload; a limit without a request counts as one, and "holdfast kubectl describe node" lists them all`
	case reasons.Has(unschedulable.NoVolume):
		return "correct the storageClassName of its new claim, or provide a volume for that claim"
	default:
		return "correct the workload; the edit goes ahead once its pod would fit"
	}
}

// placeAll plays a rollout, and returns why required pods find no place. Required pods come last, because they are
// created only when their predecessors have stopped. The binder keeps their places from the pods that wait.
func placeAll(node *binder.Preview, all []*replacement) map[*replacement]*binder.Misfit {
	var required []*replacement
	for _, next := range all {
		if next.required == 0 {
			node.Remove(next.old)
		} else if next.pod != nil {
			required = append(required, next)
		}
	}

	for _, next := range all {
		if next.required == 0 && next.pod != nil {
			next.place(node, 0, next.replicas)
		}
	}
	for _, next := range all {
		node.Remove(next.old)
	}

	// A pod may have an affinity for one that is placed later.
	placed, misfits := map[*replacement]int32{}, map[*replacement]*binder.Misfit{}
	for isProgressing := true; isProgressing; {
		isProgressing = false
		for _, next := range required {
			before := placed[next]
			placed[next], misfits[next] = next.place(node, before, next.required)
			isProgressing = isProgressing || placed[next] > before
		}
	}
	return misfits
}

// place places the replicas from first up to end. It returns the first that does not fit and why, or else end.
func (next *replacement) place(node *binder.Preview, first, end int32) (placed int32, misfit *binder.Misfit) {
	for i := first; i < end; i++ {
		if misfit := node.Place(next.replica(i)); misfit != nil {
			return i, misfit
		}
	}
	return end, nil
}

// replica returns one of the new pods.
func (next *replacement) replica(i int32) *v1.Pod {
	pod := *next.pod
	pod.UID = types.UID(fmt.Sprint(next.doc.Key, "/", i))
	if specs := rollout.SpecsOf(next.doc); int(i) < len(specs) {
		pod.Spec.Volumes = specs[i].Volumes
	}
	// The controller of DaemonSets adds tolerations, and a pod that names its node bypasses the binder.
	if next.doc.Key.Kind == "DaemonSet" || pod.Spec.NodeName != "" {
		pod.Spec.Tolerations = []v1.Toleration{{Operator: v1.TolerationOpExists}}
	}
	return &pod
}

// binderObjects returns the node with its pods, and the namespaces and the storage as they will be after the edit.
func (r *run) binderObjects(ctx context.Context) (binder.Objects, error) {
	docs := slices.Concat(r.Expected, r.After)
	objects := binder.Objects{Node: &r.snapshot.Nodes()[0], Pods: r.snapshot.Pods()}
	namespaces, err := r.Cluster.Client.CoreV1().Namespaces().List(ctx, metav1.ListOptions{})
	if err != nil {
		return objects, err
	}
	claims, err := r.Cluster.Client.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return objects, err
	}
	volumes, err := r.Cluster.Client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return objects, err
	}
	classes, err := r.Cluster.Client.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return objects, err
	}

	objects.Namespaces = withAdded(namespaces.Items, docs, func(*v1.Namespace) {})
	objects.Classes = withAdded(classes.Items, docs, func(*storagev1.StorageClass) {})
	objects.Volumes = withAdded(volumes.Items, docs, func(v *v1.PersistentVolume) { v.Status.Phase = v1.VolumeAvailable })
	objects.Claims = withAdded(claims.Items, docs, func(claim *v1.PersistentVolumeClaim) {
		for _, class := range objects.Classes {
			if class.Annotations["storageclass.kubernetes.io/is-default-class"] == "true" {
				claim.Spec.StorageClassName = cmp.Or(claim.Spec.StorageClassName, &class.Name)
			}
		}
	})
	return objects, nil
}

// withAdded returns the objects of one kind in the API, and copies of those that only the documents have. complete
// does to such a copy what the API would.
func withAdded[T any, P interface {
	*T
	metav1.Object
}](live []T, docs []manifest.Document, complete func(P)) []P {
	var all []P
	for i := range live {
		all = append(all, &live[i])
	}
	for _, d := range docs {
		obj, isOfKind := any(d.Object).(P)
		exists := func(other P) bool { return other.GetNamespace() == d.Key.Namespace && other.GetName() == d.Key.Name }
		if isOfKind && !slices.ContainsFunc(all, exists) {
			added := P(new(*obj))
			added.SetNamespace(d.Key.Namespace)
			complete(added)
			all = append(all, added)
		}
	}
	return all
}
