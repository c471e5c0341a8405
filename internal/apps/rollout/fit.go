package rollout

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

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/binder"
)

// checkFit holds an edit if the binder would find no place for the required pods of its replacements.
func (c *Cluster) checkFit(ctx context.Context, e Edit, s *Snapshot, all []*podReplacement, f *Findings) error {
	if len(s.nodes) == 0 {
		return nil
	}
	objects, err := c.binderObjects(ctx, slices.Concat(e.Expected, e.After))
	if err != nil {
		return fmt.Errorf("read the volumes and namespaces: %w", err)
	}
	objects.Node = &s.nodes[0]
	objects.Pods = s.pods

	misfits := placeAll(binder.NewPreview(objects, c.Preemption), all, s.waitingForRoom(all))
	for _, r := range all {
		const message = "its pod would be stopped, and the new pod would not fit the node: "
		if reasons := misfits[r]; len(reasons) > 0 {
			f.hold(r.doc, "", message+strings.Join(reasons, ", "), fitRemedy(reasons[0]))
		}
		if r.required == 0 || r.pod == nil || mayProvideDevices(e, all) {
			continue
		}

		missing, err := c.missingDevices(ctx, r.pod, objects.Node)
		if err != nil {
			return err
		}
		if len(missing) > 0 {
			f.hold(r.doc, "", message+"the node has no "+strings.Join(missing, " and no "),
				"correct the name of the resource, or install its device plugin first; the edit goes ahead once the node has the resource")
		}
	}
	return nil
}

func fitRemedy(reason string) string {
	switch {
	case strings.HasPrefix(reason, "Insufficient"):
		return `lower resources.requests here or in another workload; a limit without a request counts as one, and "holdfast kubectl describe node" lists them all`
	case strings.Contains(reason, "persistent volumes"):
		return "correct the storageClassName of its new claim, or provide a volume for that claim"
	default:
		return "correct the workload; the edit goes ahead once its pod would fit"
	}
}

// placeAll plays a rollout, and returns why required pods find no place. waiting are pods that take any room that
// becomes free. Required pods come last, because they are created only when their predecessors have stopped.
func placeAll(node *binder.Preview, all []*podReplacement, waiting []*v1.Pod) map[*podReplacement][]string {
	var required []*podReplacement
	for _, r := range all {
		if r.required == 0 {
			node.Remove(r.old)
		} else if r.pod != nil {
			required = append(required, r)
		}
	}

	for _, r := range all {
		if r.required > 0 || r.pod == nil {
			continue
		}
		// The binder keeps the place of a stopped pod from further replicas, but not from a workload without any pod.
		if placed, _ := r.place(node, 0, r.replicas); placed == 0 && len(r.old) == 0 {
			waiting = append(waiting, r.replica(0))
		}
	}

	for _, r := range all {
		node.Remove(r.old)
	}
	for _, pod := range waiting {
		node.Place(pod)
	}

	// A pod may have an affinity for one that is placed later.
	placed, misfits := map[*podReplacement]int32{}, map[*podReplacement][]string{}
	for isProgressing := true; isProgressing; {
		isProgressing = false
		for _, r := range required {
			before := placed[r]
			placed[r], misfits[r] = r.place(node, before, r.required)
			isProgressing = isProgressing || placed[r] > before
		}
	}
	return misfits
}

// place places the replicas from first up to end. It returns the first that does not fit and why, or else end.
func (r *podReplacement) place(node *binder.Preview, first, end int32) (next int32, reasons []string) {
	for i := first; i < end; i++ {
		if reasons := node.Place(r.replica(i)); len(reasons) > 0 {
			return i, reasons
		}
	}
	return end, nil
}

// replica returns one of the new pods.
func (r *podReplacement) replica(i int32) *v1.Pod {
	pod := *r.pod
	pod.UID = types.UID(fmt.Sprint(r.doc.Key, "/", i))
	if specs := SpecsOf(r.doc); int(i) < len(specs) {
		pod.Spec.Volumes = specs[i].Volumes
	}
	// The controller of DaemonSets adds tolerations, and a pod that names its node bypasses the binder.
	if r.doc.Key.Kind == kindDaemonSet || pod.Spec.NodeName != "" {
		pod.Spec.Tolerations = []v1.Toleration{{Operator: v1.TolerationOpExists}}
	}
	return &pod
}

// waitingForRoom returns a pod of each workload that has none on the node for lack of resources, apart from those
// that the replacements remove.
func (s *Snapshot) waitingForRoom(all []*podReplacement) []*v1.Pod {
	shares := kubeworkload.Count(s.pods)
	var waiting []*v1.Pod
	for _, pod := range s.pods {
		key := kubeworkload.Of(pod)
		lacksRoom := isActive(pod) && pod.Spec.NodeName == "" && strings.Contains(condition(pod, v1.PodScheduled).Message, "Insufficient")
		isRemoved := slices.ContainsFunc(all, func(r *podReplacement) bool { return slices.Contains(r.old, pod) })
		if lacksRoom && !isRemoved && shares[key].Bound == 0 {
			waiting = append(waiting, pod)
			shares[key] = kubeworkload.Share{Bound: 1}
		}
	}
	return waiting
}

// binderObjects returns the namespaces and the storage of the node, as they will be once some documents are applied.
func (c *Cluster) binderObjects(ctx context.Context, docs []manifest.Document) (binder.Objects, error) {
	var objects binder.Objects
	namespaces, err := c.Client.CoreV1().Namespaces().List(ctx, metav1.ListOptions{})
	if err != nil {
		return objects, err
	}
	claims, err := c.Client.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return objects, err
	}
	volumes, err := c.Client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return objects, err
	}
	classes, err := c.Client.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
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
