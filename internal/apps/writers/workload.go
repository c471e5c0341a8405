package writers

import (
	"cmp"
	"context"
	"encoding/json"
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
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

const (
	kindDeployment  = "Deployment"
	kindStatefulSet = "StatefulSet"
	kindDaemonSet   = "DaemonSet"
	kindPod         = "Pod"
	kindClaim       = "PersistentVolumeClaim"
)

// hasController reports whether a workload is a server that replaces its pods.
func hasController(key workload.Key) bool {
	return key.Kind == kindDeployment || key.Kind == kindStatefulSet || key.Kind == kindDaemonSet
}

func isServer(w succession.Writer) bool {
	return hasController(w.Workload) || (w.Static && w.Pod.Spec.RestartPolicy == v1.RestartPolicyAlways)
}

// A server is the pods that one version of a workload asks for. The zero value asks for none.
type server struct {
	key      workload.Key
	replicas int32
	// spec returns the spec of a replica. The replicas differ only if hasOwnClaims is set.
	spec         func(replica int32) *v1.PodSpec
	hasOwnClaims bool
}

// serverOf returns the zero value for an object that is no server, and for nil.
func serverOf(obj runtime.Object) server {
	of := func(kind string, m metav1.ObjectMeta, replicas *int32, spec *v1.PodSpec) server {
		key := workload.Key{Kind: kind, Namespace: m.Namespace, Name: m.Name}
		return server{key: key, replicas: ptr.Deref(replicas, 1), spec: func(int32) *v1.PodSpec { return spec }}
	}
	switch obj := obj.(type) {
	case *appsv1.Deployment:
		return of(kindDeployment, obj.ObjectMeta, obj.Spec.Replicas, &obj.Spec.Template.Spec)
	case *appsv1.DaemonSet:
		return of(kindDaemonSet, obj.ObjectMeta, nil, &obj.Spec.Template.Spec)
	case *appsv1.StatefulSet:
		s := of(kindStatefulSet, obj.ObjectMeta, obj.Spec.Replicas, nil)
		s.spec = func(replica int32) *v1.PodSpec { return poddata.ReplicaSpec(obj, replica) }
		s.hasOwnClaims = len(obj.Spec.VolumeClaimTemplates) > 0
		return s
	case *v1.Pod:
		if obj.Spec.RestartPolicy == v1.RestartPolicyAlways {
			return of(kindPod, obj.ObjectMeta, nil, &obj.Spec)
		}
	}
	return server{}
}

// specs returns the distinct specs of the replicas.
func (s server) specs() []*v1.PodSpec {
	const limit = 1000 // no node runs more
	count := min(s.replicas, 1)
	if s.hasOwnClaims {
		count = min(s.replicas, limit)
	}
	specs := make([]*v1.PodSpec, count)
	for replica := range count {
		specs[replica] = s.spec(replica)
	}
	return specs
}

func (s server) programs() (programs []poddata.Program) {
	for _, spec := range s.specs() {
		programs = append(programs, poddata.Programs(s.key.Namespace, spec)...)
	}
	return programs
}

func (s server) written() (data []poddata.Location) {
	for _, spec := range s.specs() {
		data = append(data, poddata.Written(s.key.Namespace, spec)...)
	}
	return data
}

// A description is what is known of a workload.
type description struct {
	// object is the object in the API, or nil.
	object runtime.Object
	// declaration is zero unless the workload is in [Declarations.Workloads].
	declaration Declaration
	release     types.NamespacedName
	// ofApplication is set unless the workload was made through the API.
	ofApplication bool
	// pruned is set if the object has left the files, and is about to be deleted.
	pruned bool
	shares bool
}

// desired returns what the owner has asked for. Unlike the object, it outlasts "holdfast stop" and "kubectl scale".
func (w description) desired() server {
	switch {
	case w.declaration.Object != nil:
		return serverOf(w.declaration.Object)
	case w.pruned, w.object == nil, metaOf(w.object).GetDeletionTimestamp() != nil:
		return server{}
	default:
		return serverOf(w.object)
	}
}

// surges reports whether the owner's own file asks for a rollout in which the old and the new pod run together.
func (w description) surges() bool {
	if w.declaration.Release.Name != "" {
		return false
	}
	switch obj := w.declaration.Object.(type) {
	case *appsv1.Deployment:
		var written appsv1.Deployment // without the API's defaults
		isNamed := json.Unmarshal(w.declaration.Written, &written) == nil && written.Spec.Strategy != appsv1.DeploymentStrategy{}
		return isNamed && poddata.Surges(obj)
	case *appsv1.DaemonSet:
		return true // by default, its controller creates no pod beside an old one
	default:
		return false
	}
}

// isManual reports whether the owner chooses when outdated pods are replaced.
func (w description) isManual() bool {
	switch obj := w.object.(type) {
	case *appsv1.Deployment:
		return obj.Spec.Paused
	case *appsv1.StatefulSet:
		rolling := obj.Spec.UpdateStrategy.RollingUpdate
		return obj.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType || (rolling != nil && ptr.Deref(rolling.Partition, 0) > 0)
	case *appsv1.DaemonSet:
		return obj.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType
	default:
		return false
	}
}

// A query reads each object once. It is not safe for concurrent use.
type query struct {
	*Arbiter
	declared *Declarations
	objects  map[workload.Key]runtime.Object
}

func (a *Arbiter) newQuery() query {
	return query{Arbiter: a, declared: a.cfg.Declarations(), objects: map[workload.Key]runtime.Object{}}
}

// addAll spares the query the requests for servers and claims. It returns the servers in the API or in any application.
func (q query) addAll(live *workloads.Objects) []workload.Key {
	for key := range q.declared.Workloads {
		q.objects[key] = nil
	}
	for _, obj := range slices.Concat(asObjects(live.Deployments), asObjects(live.StatefulSets), asObjects(live.DaemonSets)) {
		q.objects[serverOf(obj).key] = obj
	}
	servers := slices.SortedFunc(maps.Keys(q.objects), func(a, b workload.Key) int { return cmp.Compare(a.String(), b.String()) })

	for _, claim := range live.Claims {
		q.objects[workload.Key{Kind: kindClaim, Namespace: claim.Namespace, Name: claim.Name}] = claim
	}
	return servers
}

func asObjects[T runtime.Object](items []T) []runtime.Object {
	objects := make([]runtime.Object, len(items))
	for i, item := range items {
		objects[i] = item
	}
	return objects
}

// get returns an object of one of Kubernetes' own controllers, or a claim. It returns nil if there is none.
func (q query) get(ctx context.Context, key workload.Key) (obj runtime.Object, err error) {
	if obj, isRead := q.objects[key]; isRead {
		return obj, nil
	}

	client, options := q.cfg.Client, metav1.GetOptions{}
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
	q.objects[key] = obj
	return obj, nil
}

// workload describes a workload of one of Kubernetes' own controllers.
func (q query) workload(ctx context.Context, key workload.Key) (w description, err error) {
	if q.declared == nil {
		return w, errUndeclared
	}
	if w.object, err = q.get(ctx, key); err != nil {
		return w, err
	}

	if w.declaration, w.ofApplication = q.declared.Workloads[key]; w.ofApplication {
		w.release = w.declaration.Release
	} else if w.object == nil && q.declared.Incomplete {
		return w, errUndeclared
	}

	if w.object != nil {
		m := metaOf(w.object)
		if !w.ofApplication {
			w.release = applier.ReleaseOf(m)
		}
		if !w.ofApplication && w.release.Name == "" {
			id, _ := keyOf(key)
			w.pruned, err = q.cfg.WillPrune(id, meta.AsPartialObjectMetadata(m))
		}
	}

	annotations, isDeclared := q.declared.Releases[w.release]
	w.ofApplication = w.ofApplication || isDeclared || w.pruned
	w.shares = poddata.DeclaresSharing(annotations) || declaresSharing(w.object) || declaresSharing(w.declaration.Object)
	return w, err
}

// workloadOf describes the workload of a pod.
func (q query) workloadOf(ctx context.Context, pod succession.Writer) (w description, err error) {
	if _, isBuiltIn := keyOf(pod.Workload); isBuiltIn {
		w, err = q.workload(ctx, pod.Workload)
	}
	w.ofApplication = w.ofApplication || pod.Static
	w.shares = w.shares || (pod.Pod != nil && poddata.DeclaresSharing(pod.Pod.Annotations))
	return w, err
}

// stillWrites reports whether the applied revision of a server writes any of some data. The API may be a
// moment behind that revision: its objects are applied one after the other.
func (q query) stillWrites(ctx context.Context, w description, dirs poddata.Directories, data []poddata.Location) (bool, error) {
	applied := w.object
	switch {
	case w.pruned:
		return false, nil
	case w.declaration.Pending:
		applied = w.declaration.Object
	case w.declaration.Object == nil && w.object != nil && w.release.Name != "" && q.cfg.Releases != nil:
		id, _ := keyOf(serverOf(w.object).key)
		upcoming, err := q.cfg.Releases.Upcoming(ctx, w.release, id)
		if err != nil {
			return true, err
		}
		applied = cmp.Or(upcoming, applied)
	}
	return len(dirs.Shared(data, serverOf(applied).written())) > 0, nil
}

var errUnobserved = errors.New("its controller has not seen its latest change yet")

// isOutdated reports whether a pod has an earlier template than its workload in the API.
func (q query) isOutdated(ctx context.Context, w description, pod *v1.Pod) (bool, error) {
	switch obj := w.object.(type) {
	case *appsv1.Deployment:
		found, err := q.get(ctx, workload.Key{Kind: "ReplicaSet", Namespace: pod.Namespace, Name: metav1.GetControllerOf(pod).Name})
		set, exists := found.(*appsv1.ReplicaSet)
		if !exists {
			return err == nil, err
		}
		return !equality.Semantic.DeepEqual(withoutHash(set.Spec.Template), withoutHash(obj.Spec.Template)), nil
	case *appsv1.StatefulSet:
		if obj.Status.ObservedGeneration < obj.Generation {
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

// hasSameTemplate reports whether two pods of one workload are of the same version.
func hasSameTemplate(a, b *v1.Pod) bool {
	const deployments, others = appsv1.DefaultDeploymentUniqueLabelKey, appsv1.ControllerRevisionHashLabelKey
	return a.Labels[deployments] == b.Labels[deployments] && a.Labels[others] == b.Labels[others]
}

// keyOf returns the key of a workload, and whether it is one of Kubernetes' own controllers.
func keyOf(w workload.Key) (key manifest.Key, isBuiltIn bool) {
	key = manifest.Key{Kind: w.Kind, Namespace: w.Namespace, Name: w.Name}
	switch w.Kind {
	case kindDeployment, kindStatefulSet, kindDaemonSet, "ReplicaSet":
		key.Group = "apps"
	case "Job", "CronJob":
		key.Group = "batch"
	}
	return key, key.Group != "" || w.Kind == "ReplicationController"
}

// metaOf returns the metadata of a typed object.
func metaOf(obj runtime.Object) metav1.Object { return obj.(metav1.Object) }
