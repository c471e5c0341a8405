package rollout

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/cachedlist"
	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
)

// A Cluster is the node on which edits are rolled out.
type Cluster struct {
	// Client has full access to the API.
	Client kubernetes.Interface
	// Cache, if set, saves the lists of the most numerous objects.
	Cache cachedlist.Cache
	// NoLoadBalancer is set if LoadBalancers do not use the ports of the host.
	NoLoadBalancer bool
	// PortConflicts returns why some requests for ports of the host would not be granted now. If it is nil, all would.
	PortConflicts func(context.Context, []hostport.Request) ([]hostport.Conflict, error)
	// Accepts reports whether a pod accepts a TCP connection. If it is nil, no pod is probed.
	Accepts func(context.Context, netip.AddrPort) bool
	// Downloads returns the images that the node is pulling. It is nil if the runtime does not report them.
	Downloads func() control.Downloads
	// Exits returns the journal of exits. It may be nil.
	Exits func() []journal.Exit
	// LogTail returns the last lines of the log that a problem refers to, or "". Only trials need it.
	LogTail func(ctx context.Context, p health.Problem) string
}

// A Snapshot is the state of all workloads at one time. Trials that share one must not be observed concurrently.
type Snapshot struct {
	now       time.Time
	pods      []*v1.Pod
	workloads map[health.Object]*workload

	// The surroundings may explain why a workload is not ready.
	nodes     []v1.Node
	evidence  diagnosis.Evidence
	downloads control.Downloads
	// services and jobEvents are nil until a trial needs them.
	services  []*v1.Service
	jobEvents []v1.Event
}

// Snapshot reads the workloads. Its number of requests does not depend on theirs. Its objects are shared, and
// have managed fields only if the Cluster has no Cache.
func (c *Cluster) Snapshot(ctx context.Context) (*Snapshot, error) {
	pods, err := cachedlist.List[*v1.Pod](ctx, c.Cache, v1.SchemeGroupVersion.WithResource("pods"), c.Client.CoreV1().Pods("").List)
	if err != nil {
		return nil, fmt.Errorf("list pods: %w", err)
	}

	s := &Snapshot{now: time.Now(), pods: pods, workloads: map[health.Object]*workload{}}
	if c.Downloads != nil {
		s.downloads = c.Downloads()
	}
	if c.Exits != nil { // after the pods, so that it has each failure that their statuses show
		s.evidence = diagnosis.Evidence{HasJournal: true, Exits: c.Exits()}
	}
	for _, add := range []func(context.Context, *Snapshot) error{c.addDeployments, c.addSets, c.addJobs, c.addSurroundings} {
		if err := add(ctx, s); err != nil {
			return nil, fmt.Errorf("read the workloads: %w", err)
		}
	}
	return s, nil
}

// workloadOf returns the workload with a key. If there is none, the result has no object and no pods.
func (s *Snapshot) workloadOf(key manifest.Key) *workload {
	return cmp.Or(s.workloads[ObjectOf(key)], &workload{stale: true})
}

// Object returns a workload as it is in the API, or nil.
func (s *Snapshot) Object(key manifest.Key) metav1.Object { return s.workloadOf(key).object }

// Current returns the pod template of a workload, and the active pods that were created from it. The
// template is nil if the workload does not exist, or if its controller has not seen the template yet.
func (s *Snapshot) Current(key manifest.Key) (*v1.PodTemplateSpec, []*v1.Pod) {
	w := s.workloadOf(key)
	if w.stale {
		return nil, nil
	}
	return &w.template, slices.DeleteFunc(slices.Clone(w.current), func(pod *v1.Pod) bool { return !kubeworkload.IsActive(pod) })
}

// Stamp returns the [applier.StampAnnotation] in the pod template of a workload, or "".
func (s *Snapshot) Stamp(key manifest.Key) string {
	return s.workloadOf(key).template.Annotations[applier.StampAnnotation]
}

// Pods returns all pods.
func (s *Snapshot) Pods() []*v1.Pod { return s.pods }

// PodsOf returns the pods of a workload, of any template.
func (s *Snapshot) PodsOf(key manifest.Key) []*v1.Pod { return s.workloadOf(key).pods() }

// HasReadyPod reports whether a workload has a ready pod of any template.
func (s *Snapshot) HasReadyPod(key manifest.Key) bool { return CountReady(s.PodsOf(key)) > 0 }

// Replicas returns the number of pods that a workload's controller aims for, and whether the workload exists.
func (s *Snapshot) Replicas(key manifest.Key) (n int32, exists bool) {
	w := s.workloadOf(key)
	return w.desired, w.object != nil
}

// IsWorking reports whether a Job has not finished, and is not stuck before its start.
func (s *Snapshot) IsWorking(job manifest.Key) bool {
	w := s.workloads[ObjectOf(job)]
	return w != nil && !w.finished && !s.cannotStart(w)
}

// AsApplied returns a document with the object that its workload has in the API, if there is one.
func (s *Snapshot) AsApplied(d manifest.Document) manifest.Document {
	if obj, ok := s.Object(d.Key).(runtime.Object); ok {
		d.Object = obj
	}
	return d
}

// ServingWorkloads returns the long-running workloads in the API that have a ready pod. Their documents have only Key and Object.
func (s *Snapshot) ServingWorkloads() []manifest.Document {
	var docs []manifest.Document
	for object := range s.workloads {
		key := manifest.Key{Group: appsv1.GroupName, Kind: object.Kind, Namespace: object.Namespace, Name: object.Name}
		if IsLongRunning(key) && s.HasReadyPod(key) {
			docs = append(docs, s.AsApplied(manifest.Document{Key: key}))
		}
	}
	return docs
}

// WaitsForData reports whether a workload has pods, and all of them wait for data that another workload writes.
func (s *Snapshot) WaitsForData(key manifest.Key) bool {
	active := slices.DeleteFunc(s.PodsOf(key), func(pod *v1.Pod) bool { return !kubeworkload.IsActive(pod) })
	return len(active) > 0 && !slices.ContainsFunc(active, func(pod *v1.Pod) bool { return waitForData(pod) == "" })
}

func (s *Snapshot) add(kind string, obj metav1.Object, w *workload) {
	w.created = obj.GetCreationTimestamp().Time
	w.object = obj
	s.workloads[health.Object{Kind: kind, Namespace: obj.GetNamespace(), Name: obj.GetName()}] = w
}

func (c *Cluster) addDeployments(ctx context.Context, s *Snapshot) error {
	client, resource := c.Client.AppsV1(), appsv1.SchemeGroupVersion.WithResource
	deployments, err := cachedlist.List[*appsv1.Deployment](ctx, c.Cache, resource("deployments"), client.Deployments("").List)
	if err != nil || len(deployments) == 0 {
		return err
	}
	replicaSets, err := cachedlist.List[*appsv1.ReplicaSet](ctx, c.Cache, resource("replicasets"), client.ReplicaSets("").List)
	if err != nil {
		return err
	}

	sets, pods := byController(replicaSets), byController(s.pods)
	for _, d := range deployments {
		s.add(kindDeployment, d, deploymentWorkload(d, sets[objectref.Of(d)], pods))
	}
	return nil
}

func byController[T metav1.Object](objects []T) map[objectref.ID][]T {
	controlled := map[objectref.ID][]T{}
	for _, obj := range objects {
		if owner, ok := objectref.Controller(obj); ok {
			controlled[owner] = append(controlled[owner], obj)
		}
	}
	return controlled
}

// addSets adds the StatefulSets and the DaemonSets.
func (c *Cluster) addSets(ctx context.Context, s *Snapshot) error {
	statefulSets, err := c.Client.AppsV1().StatefulSets("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, set := range statefulSets.Items {
		s.add(kindStatefulSet, &set, statefulSetWorkload(&set, s.pods))
	}

	daemonSets, err := c.Client.AppsV1().DaemonSets("").List(ctx, metav1.ListOptions{})
	if err != nil || len(daemonSets.Items) == 0 {
		return err
	}
	revisions, err := c.Client.AppsV1().ControllerRevisions("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, set := range daemonSets.Items {
		s.add(kindDaemonSet, &set, daemonSetWorkload(&set, revisions.Items, s.pods))
	}
	return nil
}

// addJobs adds the Jobs and the CronJobs.
func (c *Cluster) addJobs(ctx context.Context, s *Snapshot) error {
	jobs, err := c.Client.BatchV1().Jobs("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	cronJobs, err := c.Client.BatchV1().CronJobs("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}

	for _, job := range jobs.Items {
		s.add(kindJob, &job, jobWorkload(&job, s.pods))
	}
	for _, cronJob := range cronJobs.Items {
		s.add(kindCronJob, &cronJob, cronJobWorkload(&cronJob, jobs.Items, s.pods))
	}
	return nil
}

// addSurroundings adds what may explain why a workload is not ready.
func (c *Cluster) addSurroundings(ctx context.Context, s *Snapshot) error {
	nodes, err := c.Client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list nodes: %w", err)
	}
	s.nodes = nodes.Items

	// Events are many, and only the cause of a missing pod or sandbox is not in a pod's status.
	lacksPod := func(w *workload) bool {
		waiting, others := w.countWaitingForData()
		return !w.finished && w.creator.UID != "" && waiting+others < max(w.desired, 1)
	}
	isPending := func(pod *v1.Pod) bool { return pod.Status.Phase == v1.PodPending }
	if !slices.ContainsFunc(s.pods, isPending) && !slices.ContainsFunc(slices.Collect(maps.Values(s.workloads)), lacksPod) {
		return nil
	}
	warnings, err := c.Client.CoreV1().Events("").List(ctx, metav1.ListOptions{FieldSelector: "type=" + v1.EventTypeWarning})
	if err != nil {
		return fmt.Errorf("list events: %w", err)
	}
	events := make([]*v1.Event, len(warnings.Items))
	for i := range warnings.Items {
		events[i] = &warnings.Items[i]
	}
	s.evidence.Warnings = diagnosis.NewWarnings(events)
	return nil
}
