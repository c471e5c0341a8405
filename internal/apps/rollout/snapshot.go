package rollout

import (
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A Cluster is the node on which edits are rolled out. Preflight needs only Client and DryRun.
type Cluster struct {
	// Client has full access to the API.
	Client kubernetes.Interface
	// DryRun is [applier.Applier.DryRun].
	DryRun func(ctx context.Context, edits []manifest.Edit) ([]applier.Rejection, error)
	// Prefetch makes a container's image available to a pod, as its pull policy says.
	Prefetch func(ctx context.Context, pod *v1.Pod, c *v1.Container) error
	// LogTail returns the last lines of the log that a problem refers to, or "".
	LogTail func(ctx context.Context, p health.Problem) string
}

// A snapshot is the state of the API at one time.
type snapshot struct {
	now  time.Time
	pods []*v1.Pod
	// workloads contains the requested workloads that exist.
	workloads map[health.Object]*workload

	// The fields below are the surroundings, which may explain why a workload is not ready. They are read
	// only when a rollout begins or is not ready.
	nodes    []v1.Node
	services []v1.Service
	warnings []v1.Event
}

// snapshot reads workloads and all pods.
func (c *Cluster) snapshot(ctx context.Context, objects []health.Object) (*snapshot, error) {
	s := &snapshot{now: time.Now(), workloads: map[health.Object]*workload{}}
	if len(objects) == 0 {
		return s, nil
	}

	var err error
	s.pods, err = c.listPods(ctx)
	if err != nil {
		return nil, err
	}

	for _, object := range objects {
		w, err := c.readWorkload(ctx, object, s.pods)
		switch {
		case apierrors.IsNotFound(err):
			// The snapshot omits a workload that does not exist.
		case err != nil:
			return nil, fmt.Errorf("read %s: %w", object, err)
		default:
			w.namespace = object.Namespace
			s.workloads[object] = w
		}
	}
	return s, nil
}

func (c *Cluster) listPods(ctx context.Context) ([]*v1.Pod, error) {
	list, err := c.Client.CoreV1().Pods("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list pods: %w", err)
	}
	pods := make([]*v1.Pod, len(list.Items))
	for i := range list.Items {
		pods[i] = &list.Items[i]
	}
	return pods, nil
}

func (c *Cluster) readWorkload(ctx context.Context, object health.Object, pods []*v1.Pod) (*workload, error) {
	apps := c.Client.AppsV1()
	batch := c.Client.BatchV1()
	namespace := object.Namespace
	name := object.Name
	switch object.Kind {
	case kindDeployment:
		deployment, err := apps.Deployments(namespace).Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return nil, err
		}
		selector := metav1.FormatLabelSelector(deployment.Spec.Selector)
		sets, err := apps.ReplicaSets(namespace).List(ctx, metav1.ListOptions{LabelSelector: selector})
		if err != nil {
			return nil, err
		}
		return deploymentWorkload(deployment, sets.Items, pods), nil
	case kindStatefulSet:
		set, err := apps.StatefulSets(namespace).Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return nil, err
		}
		return statefulSetWorkload(set, pods), nil
	case kindDaemonSet:
		set, err := apps.DaemonSets(namespace).Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return nil, err
		}
		revisions, err := apps.ControllerRevisions(namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, err
		}
		return daemonSetWorkload(set, revisions.Items, pods), nil
	case kindCronJob:
		cronJob, err := batch.CronJobs(namespace).Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return nil, err
		}
		jobs, err := batch.Jobs(namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, err
		}
		return cronJobWorkload(cronJob, jobs.Items, pods), nil
	default:
		job, err := batch.Jobs(namespace).Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return nil, err
		}
		return jobWorkload(job, pods), nil
	}
}

// Stamp returns the [applier.StampAnnotation] in the pod template of a workload in the API, or "". A stamp is
// a digest of the ConfigMaps and Secrets that the workload uses.
func (c *Cluster) Stamp(ctx context.Context, key manifest.Key) (string, error) {
	w, err := c.readWorkload(ctx, ObjectOf(key), nil)
	if apierrors.IsNotFound(err) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("read %s: %w", key, err)
	}
	return w.template.Annotations[applier.StampAnnotation], nil
}

// addSurroundings adds what may explain why a workload is not ready.
func (c *Cluster) addSurroundings(ctx context.Context, s *snapshot) error {
	core := c.Client.CoreV1()
	nodes, err := core.Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list nodes: %w", err)
	}

	services, err := core.Services("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list Services: %w", err)
	}

	warnings, err := core.Events("").List(ctx, metav1.ListOptions{FieldSelector: "type=" + v1.EventTypeWarning})
	if err != nil {
		return fmt.Errorf("list events: %w", err)
	}

	s.nodes = nodes.Items
	s.services = services.Items
	s.warnings = warnings.Items
	return nil
}

// workloadsOf returns the workloads among documents.
func workloadsOf(docs []manifest.Document) []health.Object {
	var objects []health.Object
	for _, d := range docs {
		object := ObjectOf(d.Key)
		if isWorkload(d.Key) && !slices.Contains(objects, object) {
			objects = append(objects, object)
		}
	}
	return objects
}

// Begin returns the trial of an edit that is about to be applied, or nil if the edit concerns no
// workload and continues no trial.
func (c *Cluster) Begin(ctx context.Context, e Edit, start Start) (*Trial, error) {
	concerned := concernedBy(e)
	if len(concerned) == 0 && len(start.Replaced) == 0 {
		if start.Previous == nil || start.Previous.RolledBack {
			return nil, nil
		}
		return begin(e, start, &snapshot{now: time.Now()}), nil
	}

	workloads := workloadsOf(slices.Concat(concerned, e.Removed()))
	s, err := c.snapshot(ctx, workloads)
	if err != nil {
		return nil, err
	}

	services, err := c.Client.CoreV1().Services("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list Services: %w", err)
	}

	s.services = services.Items
	t := begin(e, start, s)
	if t.Storage == "" {
		t.Storage, err = c.operatorStorage(ctx, e.After)
		if err != nil {
			return nil, err
		}
	}
	return t, nil
}

// Reconstruct returns a trial for [Trial.Obstacle], for an edit that has been applied without a trial. It is
// unknown which containers ran before the edit, so all containers of the present templates count as new.
func (c *Cluster) Reconstruct(ctx context.Context, e Edit) (*Trial, error) {
	s, err := c.snapshot(ctx, workloadsOf(concernedBy(e)))
	if err != nil {
		return nil, err
	}
	if err := c.addSurroundings(ctx, s); err != nil {
		return nil, err
	}
	t := reconstruct(e, s)
	if t.Storage == "" {
		t.Storage, err = c.operatorStorage(ctx, e.After)
	}
	return t, err
}

// operatorStorage describes a claim that a custom resource among the documents owns, such as the claim of a
// database cluster. It returns "" if there is none.
func (c *Cluster) operatorStorage(ctx context.Context, docs []manifest.Document) (string, error) {
	if !slices.ContainsFunc(docs, isCustom) {
		return "", nil
	}
	claims, err := c.Client.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return "", fmt.Errorf("list claims: %w", err)
	}
	for _, claim := range claims.Items {
		for _, owner := range claim.OwnerReferences {
			isOwner := func(d manifest.Document) bool { return d.Key.Kind == owner.Kind && d.Key.Name == owner.Name }
			if slices.ContainsFunc(docs, isOwner) {
				return "claim " + claim.Name, nil
			}
		}
	}
	return "", nil
}

// Observe brings a trial up to date, and returns its verdict. Call it every [PollInterval]. applied
// says whether the whole edit has been applied; until then it cannot succeed.
func (c *Cluster) Observe(ctx context.Context, t *Trial, applied bool) (Verdict, error) {
	s, err := c.snapshot(ctx, t.objects())
	if err != nil {
		return Pending, err
	}
	if !t.isReady(s) {
		if err := c.addSurroundings(ctx, s); err != nil {
			return Pending, err
		}
	}

	before := t.Failure
	verdict := t.observe(s, applied)
	f := t.Failure
	isNewFailure := f != nil && f != before
	if isNewFailure && f.Log.Container != "" {
		// The log is saved now, because a rollback deletes the pod.
		f.Log.Tail = c.LogTail(ctx, health.Problem{Object: f.Object, Pod: f.Pod, Log: f.Log})
	}
	return verdict, nil
}
