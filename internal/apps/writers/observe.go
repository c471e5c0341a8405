package writers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

var (
	errUndeclared = errors.New("the applications have not been read yet")
	errUnobserved = errors.New("its controller has not seen its latest change yet")
)

// observe returns the facts about a pod at the gate. With an error, the facts are valid but incomplete.
//
// It reads only what the decision can depend on, so a pod that has its data to itself starts without the API.
func (a *Arbiter) observe(ctx context.Context, c succession.Candidate) (facts, error) {
	f := facts{
		pod:          podFacts{Writer: c.Writer},
		dirs:         c.Directories,
		reservations: a.store.reservations(),
		oneWriter:    a.cfg.Enforced && isLongRunning(c.Writer),
		wasDenied:    c.WasDenied,
	}
	for _, other := range c.Others {
		if a.concerns(other, c.Writer, c.Directories) {
			f.others = append(f.others, podFacts{Writer: other})
		}
	}

	matters := func(other podFacts) bool { return f.oneWriter || len(f.contested(other)) > 0 }
	competing := f.competingReservations()
	followsFirstReplica := f.oneWriter && f.isLaterReplica()
	if !slices.ContainsFunc(f.others, matters) && len(competing) == 0 && !followsFirstReplica {
		return f, nil
	}

	r := a.newReader()
	if err := r.completeCandidate(ctx, &f); err != nil {
		return f, err
	}

	var errs []error // the pods and reservations are independent
	for i := range f.others {
		if matters(f.others[i]) {
			errs = append(errs, r.completeOther(ctx, &f.others[i], f.pod))
		}
	}
	for _, reserved := range competing {
		found, err := r.competitor(ctx, reserved, f.pod.workload)
		if err == nil {
			f.competitors = append(f.competitors, found)
		}
		errs = append(errs, err)
	}
	return f, errors.Join(errs...)
}

// A reader reads each object and workload once, so that one decision sees one version of it. It is not safe for
// concurrent use.
type reader struct {
	cfg       Config
	declared  *Declarations
	objects   map[workload.Key]runtime.Object
	workloads map[workload.Key]workloadFacts
}

func (a *Arbiter) newReader() reader {
	return reader{
		cfg:       a.cfg,
		declared:  a.cfg.Declarations(),
		objects:   map[workload.Key]runtime.Object{},
		workloads: map[workload.Key]workloadFacts{},
	}
}

// completeCandidate reads the facts about the pod at the gate, and about its claims.
func (r reader) completeCandidate(ctx context.Context, f *facts) (err error) {
	if f.pod.workload, err = r.workloadOf(ctx, f.pod.Writer); err != nil {
		return err
	}
	if f.pod.outdated, err = r.isOutdated(ctx, f.pod.workload, f.pod.Pod); err != nil {
		return err
	}

	for _, data := range f.pod.Data {
		name, _, isClaim := data.Claim()
		if !isClaim || !f.pod.workload.isReplicated() {
			continue
		}
		found, err := r.get(ctx, workload.Key{Kind: kindClaim, Namespace: name.Namespace, Name: name.Name})
		if err != nil {
			return err
		}
		if claim, exists := found.(*v1.PersistentVolumeClaim); exists {
			f.claims = append(f.claims, claim)
		}
	}
	f.pod.complete = true
	return nil
}

// completeOther reads the facts about a pod that has data of the candidate.
func (r reader) completeOther(ctx context.Context, other *podFacts, candidate podFacts) (err error) {
	if other.workload, err = r.workloadOf(ctx, other.Writer); err != nil {
		return err
	}

	if !other.Terminating {
		if other.outdated, err = r.isOutdated(ctx, other.workload, other.Pod); err != nil {
			return err
		}
		if other.garbage, err = r.isGarbage(ctx, other.Pod); err != nil {
			return err
		}
	}

	if other.Workload != candidate.Workload {
		if other.sameChart, err = r.inOneChart(ctx, candidate.workload, other.workload); err != nil {
			return err
		}
		if other.replaced, err = r.replaces(ctx, candidate.workload, other.workload); err != nil {
			return err
		}
	}
	other.complete = true
	return nil
}

// competitor reads the facts about the workload that has a reservation.
func (r reader) competitor(ctx context.Context, reserved reservation, candidate workloadFacts) (competitor, error) {
	w, err := r.workload(ctx, reserved.Workload)
	if err != nil {
		return competitor{}, err
	}
	sameChart, err := r.inOneChart(ctx, candidate, w)
	return competitor{workload: w, data: reserved.Data, sameChart: sameChart}, err
}

// workloadOf returns the facts about the workload of a pod. A pod without one of Kubernetes' own controllers is its
// own workload.
func (r reader) workloadOf(ctx context.Context, pod succession.Writer) (w workloadFacts, err error) {
	w.key = pod.Workload
	if _, isBuiltIn := keyOf(pod.Workload); isBuiltIn {
		w, err = r.workload(ctx, pod.Workload)
	}
	w.managed = w.managed || pod.Static
	w.shares = w.shares || (pod.Pod != nil && poddata.DeclaresSharing(pod.Pod.Annotations))
	return w, err
}

// workload returns the facts about a workload of one of Kubernetes' own controllers.
func (r reader) workload(ctx context.Context, key workload.Key) (workloadFacts, error) {
	if w, isRead := r.workloads[key]; isRead {
		return w, nil
	}
	if r.declared == nil {
		return workloadFacts{}, errUndeclared
	}
	live, err := r.get(ctx, key)
	if err != nil {
		return workloadFacts{}, err
	}

	w := workloadFacts{key: key, live: live, applied: live}
	declaration, isDeclared := r.declared.Workloads[key]
	switch {
	case isDeclared:
		w.declared = declaration.Object
		w.release = declaration.Release
		if declaration.Pending {
			w.applied = declaration.Object
		}
	case live != nil:
		if err := r.completeUndeclared(ctx, &w); err != nil {
			return workloadFacts{}, err
		}
	case r.declared.Incomplete:
		return workloadFacts{}, errUndeclared // it may belong to a stopped chart
	}

	chartAnnotations, hasChart := r.declared.Releases[w.release]
	w.managed = isDeclared || hasChart || w.pruned
	w.shares = DeclaresSharing(w.live) || DeclaresSharing(w.declared)
	w.chartShares = poddata.DeclaresSharing(chartAnnotations)
	r.workloads[key] = w
	return w, nil
}

// completeUndeclared finds the origin of a workload that is in the API, but in no active revision. It belongs to a
// release that is being changed, its document has been removed, or a client has created it.
func (r reader) completeUndeclared(ctx context.Context, w *workloadFacts) (err error) {
	key, _ := keyOf(w.key)
	w.release = applier.ReleaseOf(metaOf(w.live))
	if w.release.Name == "" {
		w.pruned, err = r.cfg.WillPrune(key, meta.AsPartialObjectMetadata(metaOf(w.live)))
		return err
	}

	if !r.hasRecords(*w) || !hasController(w.key) {
		return nil
	}
	upcoming, err := r.cfg.Releases.Upcoming(ctx, w.release, key)
	if upcoming != nil {
		w.applied = upcoming
	}
	return err
}

// hasRecords reports whether a workload names the release of a HelmChart, whose records the node can read.
func (r reader) hasRecords(w workloadFacts) bool {
	_, hasChart := r.declared.Releases[w.release]
	return hasChart
}

// inOneChart reports whether a chart has rendered two workloads together.
func (r reader) inOneChart(ctx context.Context, a, b workloadFacts) (bool, error) {
	if a.release.Name == "" || a.release != b.release {
		return false, nil
	}
	if (a.declared != nil && b.declared != nil) || !r.hasRecords(a) {
		return true, nil
	}

	// Helm's annotations prove nothing: an exported copy has them too, and so has a workload that an upgrade has left.
	keyA, _ := keyOf(a.key)
	keyB, _ := keyOf(b.key)
	return r.cfg.Releases.HasBoth(ctx, a.release, keyA, keyB)
}

// replaces reports whether an unfinished change of a release adds one workload and removes another.
func (r reader) replaces(ctx context.Context, added, removed workloadFacts) (bool, error) {
	if removed.release.Name == "" {
		return false, nil
	}
	addedKey, _ := keyOf(added.key)
	removedKey, _ := keyOf(removed.key)
	return r.cfg.Releases.Replaces(ctx, removed.release, addedKey, removedKey)
}

// isGarbage reports whether the garbage collector is about to delete a pod, because its controller or that object's
// controller has been deleted.
func (r reader) isGarbage(ctx context.Context, obj metav1.Object) (bool, error) {
	const levels = 2 // a ReplicaSet and its Deployment, or a Job and its CronJob
	for range levels {
		refs := obj.GetOwnerReferences()
		if len(refs) != 1 {
			break // any remaining owner keeps an object
		}
		key := workload.Key{Kind: refs[0].Kind, Namespace: obj.GetNamespace(), Name: refs[0].Name}
		id, isBuiltIn := keyOf(key)
		if !isBuiltIn || refs[0].APIVersion != (schema.GroupVersion{Group: id.Group, Version: "v1"}).String() {
			break // a custom resource may have the name of a built-in kind
		}

		found, err := r.get(ctx, key)
		if found == nil {
			return err == nil, err
		}
		owner := metaOf(found)
		if owner.GetUID() != refs[0].UID {
			return true, nil // the owner has been deleted and created again
		}
		if owner.GetDeletionTimestamp() != nil {
			// Without this finalizer, the deletion orphans the dependents.
			return slices.Contains(owner.GetFinalizers(), metav1.FinalizerDeleteDependents), nil
		}
		obj = owner
	}
	return false, nil
}

// isOutdated reports whether a pod has an earlier template than its workload in the API.
func (r reader) isOutdated(ctx context.Context, w workloadFacts, pod *v1.Pod) (bool, error) {
	switch obj := w.live.(type) {
	case *appsv1.Deployment:
		found, err := r.get(ctx, workload.Key{Kind: "ReplicaSet", Namespace: pod.Namespace, Name: metav1.GetControllerOf(pod).Name})
		set, exists := found.(*appsv1.ReplicaSet)
		if !exists {
			return err == nil, err // only the ReplicaSets of earlier templates are deleted
		}
		return !equality.Semantic.DeepEqual(withoutHash(set.Spec.Template), withoutHash(obj.Spec.Template)), nil
	case *appsv1.StatefulSet:
		if obj.Status.ObservedGeneration < obj.Generation {
			// UpdateRevision is stale, and would make the new pod seem outdated.
			return false, fmt.Errorf("StatefulSet %s/%s: %w", obj.Namespace, obj.Name, errUnobserved)
		}
		return pod.Labels[appsv1.StatefulSetRevisionLabel] != obj.Status.UpdateRevision, nil
	case *appsv1.DaemonSet:
		return pod.Labels["pod-template-generation"] != obj.Annotations[appsv1.DeprecatedTemplateGeneration], nil
	default:
		return false, nil
	}
}

func withoutHash(template v1.PodTemplateSpec) *v1.PodTemplateSpec {
	clone := template.DeepCopy()
	delete(clone.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
	return clone
}

// preload spares the reader the requests for workloads.
func (r reader) preload(live *workloads.Objects) {
	for key := range r.declared.Workloads {
		r.objects[key] = nil // unless it is in live, it does not exist
	}
	for _, obj := range slices.Concat(asObjects(live.Deployments), asObjects(live.StatefulSets), asObjects(live.DaemonSets)) {
		r.objects[podSetOf(obj).key] = obj
	}
}

func sortedKeys[V any](m map[workload.Key]V) []workload.Key {
	return slices.SortedFunc(maps.Keys(m), func(a, b workload.Key) int { return cmp.Compare(a.String(), b.String()) })
}

func asObjects[T runtime.Object](items []T) []runtime.Object {
	objects := make([]runtime.Object, len(items))
	for i, item := range items {
		objects[i] = item
	}
	return objects
}

// get returns an object of one of Kubernetes' own controllers, or a claim. It returns nil if there is none.
func (r reader) get(ctx context.Context, key workload.Key) (obj runtime.Object, err error) {
	if obj, isRead := r.objects[key]; isRead {
		return obj, nil
	}

	client, options := r.cfg.Client, metav1.GetOptions{}
	switch key.Kind {
	case kindDeployment:
		obj, err = client.AppsV1().Deployments(key.Namespace).Get(ctx, key.Name, options)
	case kindStatefulSet:
		obj, err = client.AppsV1().StatefulSets(key.Namespace).Get(ctx, key.Name, options)
	case kindDaemonSet:
		obj, err = client.AppsV1().DaemonSets(key.Namespace).Get(ctx, key.Name, options)
	case "ReplicaSet":
		obj, err = client.AppsV1().ReplicaSets(key.Namespace).Get(ctx, key.Name, options)
	case "Job":
		obj, err = client.BatchV1().Jobs(key.Namespace).Get(ctx, key.Name, options)
	case "CronJob":
		obj, err = client.BatchV1().CronJobs(key.Namespace).Get(ctx, key.Name, options)
	case "ReplicationController":
		obj, err = client.CoreV1().ReplicationControllers(key.Namespace).Get(ctx, key.Name, options)
	case kindClaim:
		obj, err = client.CoreV1().PersistentVolumeClaims(key.Namespace).Get(ctx, key.Name, options)
	}

	switch {
	case apierrors.IsNotFound(err):
		obj = nil
	case err != nil:
		return nil, fmt.Errorf("get %s: %w", key, err)
	}
	r.objects[key] = obj
	return obj, nil
}
