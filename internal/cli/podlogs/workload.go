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
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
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

// Find resolves an argument, as package objectname describes it. If nothing that exists has the name, it
// searches the pods of exits. apps may be nil.
func Find(ctx context.Context, client kubernetes.Interface, scope objectname.Scope, text string, exits []journal.Exit, apps []control.Application) (*Workload, error) {
	// The pods of all namespaces are listed only if necessary, because a cluster has many.
	objects, err := (&Workload{client: client, namespace: scope.Namespace}).list(ctx)
	if err != nil {
		return nil, err
	}
	resolve := func(objects *workloads.Objects, exits []journal.Exit) (objectname.Target, error) {
		index := indexOf(objects, apps)
		found, err := index.Resolve(text, scope)
		if errors.Is(err, objectname.ErrNotFound) || (err == nil && lacksPods(found)) {
			addExits(index, exits)
			return index.Resolve(text, scope)
		}
		return found, err
	}

	isElsewhere := func(namespace string) bool {
		return scope.Namespace != "" && namespace != "" && namespace != scope.Namespace
	}
	found, err := resolve(objects, slices.DeleteFunc(slices.Clone(exits), func(e journal.Exit) bool { return isElsewhere(e.Namespace) }))
	mayBeElsewhere := errors.Is(err, objectname.ErrNotFound) || (err == nil && (lacksPods(found) || isElsewhere(found.Object.Namespace)))
	if mayBeElsewhere && scope.Namespace != "" && !scope.Confined {
		all, errList := (&Workload{client: client}).list(ctx)
		if errList == nil {
			found, err = resolve(all, exits)
		} else if !apierrors.IsForbidden(errList) {
			return nil, errList
		}
	}

	job := health.Object{Kind: "Job", Namespace: scope.Namespace, Name: text}
	switch {
	case errors.Is(err, objectname.ErrNotFound):
		return nil, noPodsError(objects, scope.Namespace, text)
	case err != nil:
		return nil, err
	case lacksPods(found):
		return nil, fmt.Errorf("application %s %w, because it has no workloads: see %q", found.Object.Name, ErrNoPods, shellword.Command("holdfast status", found.Object.Name))
	case found.IsApplication() && slices.Contains(found.Application.Workloads, job):
		// A script that follows a Job's logs waits for their end, and those of its application may have none.
		return &Workload{client: client, namespace: job.Namespace, objects: []health.Object{job}}, nil
	case found.IsApplication():
		return &Workload{client: client, objects: found.WorkloadsIn(scope)}, nil
	default:
		return &Workload{client: client, namespace: found.Object.Namespace, objects: []health.Object{found.Object}}, nil
	}
}

// lacksPods reports whether a target is an application without workloads.
func lacksPods(t objectname.Target) bool {
	return t.IsApplication() && len(t.Application.Workloads) == 0
}

func indexOf(objects *workloads.Objects, apps []control.Application) *objectname.Index {
	index := objectname.New(apps)
	owners := objects.Owners()
	for _, pod := range objects.Pods {
		index.Add(namesOf(pod, owners)...)
		if staticpod.IsMirror(pod) {
			index.AddAs(strings.TrimSuffix(pod.Name, staticpod.Name("", pod.Spec.NodeName)), workloads.Ref("Pod", pod))
		}
	}
	return index
}

// noPodsError lists the workloads that have pods among the objects of a namespace.
func noPodsError(objects *workloads.Objects, namespace, text string) error {
	owners := objects.Owners()
	known := sets.New[string]()
	for _, pod := range objects.Pods {
		known.Insert(objectname.Of(owners.OfPod(pod)))
	}
	if known.Len() == 0 {
		return fmt.Errorf("%q %w in namespace %s, nor has any other workload there", text, ErrNoPods, namespace)
	}
	return fmt.Errorf("%q %w in namespace %s; choose one of: %s", text, ErrNoPods, namespace, strings.Join(sets.List(known), ", "))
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
