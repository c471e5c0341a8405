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

	"github.com/holdfast-dev/holdfast/internal/cli/objectname"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// A Workload finds the pods of the workload, pod or application that a user has named. It needs only the
// permission to list pods, and Jobs for a CronJob.
type Workload struct {
	client    kubernetes.Interface
	namespace string // empty for all
	objects   []health.Object
}

// ErrNoPods is returned by Find if no pod has the name or belongs to a workload of that name.
var ErrNoPods = errors.New("has no pods")

// Of returns the union of workloads, in any namespaces.
func Of(client kubernetes.Interface, objects []health.Object) *Workload {
	return &Workload{client: client, objects: objects}
}

// Find resolves an argument, as package objectname describes it, among the workloads and pods of a namespace,
// or of all if namespace is empty. If no current pod matches, it searches the pods of exits. apps may be nil.
func Find(ctx context.Context, client kubernetes.Interface, namespace, text string, exits []journal.Exit, apps []control.Application) (*Workload, error) {
	objects, err := (&Workload{client: client, namespace: namespace}).list(ctx)
	if err != nil {
		return nil, err
	}

	index := objectname.Index{Applications: apps}
	owners := objects.Owners()
	known := sets.New[string]()
	for _, pod := range objects.Pods {
		known.Insert(objectname.Of(owners.OfPod(pod)))
		index.Add(namesOf(pod, owners)...)
		if staticpod.IsMirror(pod) {
			index.AddAs(strings.TrimSuffix(pod.Name, staticpod.Name("", pod.Spec.NodeName)), workloads.Ref("Pod", pod))
		}
	}
	found, err := index.Find(text, namespace)
	if errors.Is(err, objectname.ErrNotFound) {
		addExits(&index, exits)
		found, err = index.Find(text, namespace)
	}

	switch {
	case err == nil:
		return &Workload{client: client, namespace: found.Namespace, objects: []health.Object{found}}, nil
	case !errors.Is(err, objectname.ErrNotFound):
		return nil, err
	case known.Len() == 0:
		return nil, fmt.Errorf("%q %w in namespace %s, nor has any other workload there", text, ErrNoPods, namespace)
	default:
		return nil, fmt.Errorf("%q %w in namespace %s; choose one of: %s", text, ErrNoPods, namespace, strings.Join(sets.List(known), ", "))
	}
}

// addExits adds the pods of exits and their workloads. The owner of a static pod has the name in its manifest.
func addExits(index *objectname.Index, exits []journal.Exit) {
	for _, exit := range exits {
		index.Add(namesOfExit(exit)...)
		for _, owner := range exit.Owners {
			if owner.Kind == "Pod" {
				index.AddAs(owner.Name, health.Pod(exit.Namespace, exit.Pod))
			}
		}
	}
}

// Exits returns those of all that belong to the workload and, unless it is empty, to the container.
func (w *Workload) Exits(all []journal.Exit, container string) []journal.Exit {
	return slices.DeleteFunc(slices.Clone(all), func(e journal.Exit) bool {
		return !w.isAmong(namesOfExit(e)) || container != "" && e.Container != container
	})
}

func (w *Workload) isAmong(names []health.Object) bool {
	return slices.ContainsFunc(names, func(o health.Object) bool { return slices.Contains(w.objects, o) })
}

// Pods implements the field of that name in [Config]. The pods are final once a pod or Job has ended or
// was deleted.
func (w *Workload) Pods(ctx context.Context) (pods []*v1.Pod, final bool, err error) {
	objects, err := w.list(ctx)
	if err != nil {
		return nil, false, err
	}
	pods = w.podsAmong(objects)
	if len(w.objects) != 1 {
		return pods, false, nil
	}
	switch object := w.objects[0]; object.Kind {
	case "Pod":
		final = len(pods) == 0 || workloads.HasEnded(pods[0])
	case "Job":
		final = true
		for _, job := range objects.Jobs {
			if workloads.Ref("Job", job) == object && workloads.Outcome(job) == nil {
				final = false
			}
		}
	}
	return pods, final, nil
}

// list reads the Jobs before the pods, so that a finished Job's pods are complete.
func (w *Workload) list(ctx context.Context) (*workloads.Objects, error) {
	var o workloads.Objects
	jobs, err := w.client.BatchV1().Jobs(w.namespace).List(ctx, metav1.ListOptions{})
	switch {
	case err == nil:
		for i := range jobs.Items {
			o.Jobs = append(o.Jobs, &jobs.Items[i])
		}
	case !apierrors.IsForbidden(err):
		return nil, fmt.Errorf("list Jobs: %w", err)
	}
	pods, err := w.client.CoreV1().Pods(w.namespace).List(ctx, metav1.ListOptions{})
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
	pods := slices.DeleteFunc(slices.Clone(objects.Pods), func(pod *v1.Pod) bool { return !w.isAmong(namesOf(pod, owners)) })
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

// namesOfExit is namesOf for the pod of an exit.
func namesOfExit(exit journal.Exit) []health.Object {
	names := []health.Object{health.Pod(exit.Namespace, exit.Pod)}
	for _, owner := range exit.Owners {
		if owner.Kind != "Pod" {
			names = append(names, health.Object{Kind: owner.Kind, Namespace: exit.Namespace, Name: owner.Name})
		}
	}
	return names
}
