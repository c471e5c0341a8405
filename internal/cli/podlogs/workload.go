package podlogs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/control/workloads"
)

// A Workload finds the pods of the workload or pod that a user has named. It needs only the permission to list pods,
// and Jobs for a CronJob.
type Workload struct {
	client kubernetes.Interface
	object health.Object
}

// ErrNoPods is returned by Find if no current pod has the name or belongs to a workload of that name.
var ErrNoPods = errors.New("has no pods")

// Find resolves NAME or KIND/NAME among the workloads and pods of a namespace, and returns the
// current pods too. A workload without pods is not found.
func Find(ctx context.Context, client kubernetes.Interface, namespace, text string) (*Workload, []*v1.Pod, error) {
	w := &Workload{client: client, object: health.Object{Namespace: namespace}}
	objects, err := w.list(ctx)
	if err != nil {
		return nil, nil, err
	}
	kind, name := splitName(text)
	owners := objects.Owners()
	known := sets.New[string]()
	matches := sets.New[health.Object]()
	for _, pod := range objects.Pods {
		known.Insert(nameOf(owners.OfPod(pod)))
		for _, o := range namesOf(pod, owners) {
			isStatic := o.Kind == "Pod" && staticpod.IsMirror(pod) && o.Name == staticpod.Name(name, pod.Spec.NodeName)
			hasName := o.Name == name || isStatic
			hasKind := kind == "" || isKind(kind, o.Kind)
			if hasName && hasKind {
				matches.Insert(o)
			}
		}
	}
	var names []string
	for o := range matches {
		w.object = o
		names = append(names, nameOf(o))
	}
	slices.Sort(names)
	switch {
	case len(names) > 1:
		return nil, nil, fmt.Errorf("%q is ambiguous: write %s", text, strings.Join(names, " or "))
	case len(names) == 1:
		return w, w.podsAmong(objects), nil
	case known.Len() == 0:
		return nil, nil, fmt.Errorf("namespace %s %w: choose another with --namespace", namespace, ErrNoPods)
	default:
		return nil, nil, fmt.Errorf("%q %w in namespace %s; these have: %s", text, ErrNoPods, namespace, strings.Join(sets.List(known), ", "))
	}
}

// Pods implements the field of that name in [Config]. The pods are final once a pod or Job has ended or
// was deleted.
func (w *Workload) Pods(ctx context.Context) (pods []*v1.Pod, final bool, err error) {
	objects, err := w.list(ctx)
	if err != nil {
		return nil, false, err
	}
	pods = w.podsAmong(objects)
	switch w.object.Kind {
	case "Pod":
		final = len(pods) == 0 || workloads.HasEnded(pods[0])
	case "Job":
		final = true
		for _, job := range objects.Jobs {
			if job.Name == w.object.Name && workloads.Outcome(job) == nil {
				final = false
			}
		}
	}
	return pods, final, nil
}

// list reads the Jobs before the pods, so that a finished Job's pods are complete.
func (w *Workload) list(ctx context.Context) (*workloads.Objects, error) {
	var o workloads.Objects
	jobs, err := w.client.BatchV1().Jobs(w.object.Namespace).List(ctx, metav1.ListOptions{})
	switch {
	case err == nil:
		for i := range jobs.Items {
			o.Jobs = append(o.Jobs, &jobs.Items[i])
		}
	case !apierrors.IsForbidden(err):
		return nil, fmt.Errorf("list Jobs: %w", err)
	}
	pods, err := w.client.CoreV1().Pods(w.object.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list pods: %w", err)
	}
	for i := range pods.Items {
		o.Pods = append(o.Pods, &pods.Items[i])
	}
	return &o, nil
}

// podsAmong returns the workload's pods, oldest first.
func (w *Workload) podsAmong(objects *workloads.Objects) []*v1.Pod {
	owners := objects.Owners()
	pods := slices.DeleteFunc(slices.Clone(objects.Pods), func(pod *v1.Pod) bool { return !slices.Contains(namesOf(pod, owners), w.object) })
	slices.SortStableFunc(pods, func(a, b *v1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	return pods
}

// namesOf returns the objects that select a pod: itself, its controller and its workload.
func namesOf(pod *v1.Pod, owners workloads.Owners) []health.Object {
	names := []health.Object{workloads.Ref("Pod", pod), owners.OfPod(pod)}
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind != "Node" {
		names = append(names, health.Object{Kind: owner.Kind, Namespace: pod.Namespace, Name: owner.Name})
	}
	return names
}

// splitName splits NAME or KIND/NAME.
func splitName(text string) (kind, name string) {
	if kind, name, qualified := strings.Cut(text, "/"); qualified {
		return kind, name
	}
	return "", text
}

func nameOf(o health.Object) string { return strings.ToLower(o.Kind) + "/" + o.Name }

// isKind reports whether text names a kind as it does for kubectl.
func isKind(text, kind string) bool {
	short := map[string]string{
		"Pod": "po", "Deployment": "deploy", "StatefulSet": "sts", "DaemonSet": "ds", "ReplicaSet": "rs", "ReplicationController": "rc", "CronJob": "cj",
	}
	return strings.EqualFold(text, kind) || strings.EqualFold(text, kind+"s") || text == short[kind]
}
