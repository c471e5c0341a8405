package podlife

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
)

// The states of a pod other than its phase.
const (
	gone   = "gone"   // it has been deleted from the API
	exited = "exited" // one of its containers has exited, and may have been restarted
)

func stateOf(pod *v1.Pod) string {
	for _, c := range pod.Status.ContainerStatuses {
		if c.State.Terminated != nil || c.LastTerminationState.Terminated != nil {
			return exited
		}
	}
	return string(pod.Status.Phase)
}

// A follower tracks pods through a watch, which it reads only in await. It is not safe for
// concurrent use.
type follower struct {
	client kubernetes.Interface
	events watch.Interface
	states map[string]string // by name: the phase, exited or gone
}

func follow(ctx context.Context, client kubernetes.Interface) (*follower, error) {
	f := &follower{client: client, states: map[string]string{}}
	return f, f.open(ctx)
}

func (f *follower) Stop() { f.events.Stop() }

// open lists the pods and starts the watch; an API server may close a watch at any time.
func (f *follower) open(ctx context.Context) error {
	pods := f.client.CoreV1().Pods(metav1.NamespaceDefault)
	list, err := pods.List(ctx, metav1.ListOptions{LabelSelector: label})
	if err != nil {
		return err
	}
	for name := range f.states {
		f.states[name] = gone
	}
	for i := range list.Items {
		f.states[list.Items[i].Name] = stateOf(&list.Items[i])
	}
	f.events, err = pods.Watch(ctx, metav1.ListOptions{LabelSelector: label, ResourceVersion: list.ResourceVersion})
	return err
}

// next applies the next event, waiting until limited is done.
func (f *follower) next(ctx, limited context.Context) error {
	select {
	case e, ok := <-f.events.ResultChan():
		pod, isPod := e.Object.(*v1.Pod)
		switch {
		case !ok || !isPod:
			return f.open(ctx)
		case e.Type == watch.Deleted:
			f.states[pod.Name] = gone
		default:
			f.states[pod.Name] = stateOf(pod)
		}
		return nil
	case <-limited.Done():
		return context.Cause(limited)
	}
}

// await returns the time at which the last of the pods reached a state.
func (f *follower) await(ctx context.Context, names []string, state string) (time.Time, error) {
	limited, cancel := context.WithTimeoutCause(ctx, waitTimeout, fmt.Errorf("not within %v", waitTimeout))
	defer cancel()
	for {
		missing := 0
		for _, name := range names {
			if f.states[name] != state {
				missing++
			}
		}
		now := time.Now()
		if missing == 0 {
			return now, nil
		}
		if err := f.next(ctx, limited); err != nil {
			return now, fmt.Errorf("wait until %d of %d pods are %s: %w", missing, len(names), state, err)
		}
	}
}
