// Package drain stops all pods of a node.
//
// A [Drainer] acts on the runtime directly, when no kubelet is running. A [Shutdown] acts through
// the pod workers of a running kubelet, during a graceful node shutdown.
package drain

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/startorder"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// stopTimeout bounds the stop of a pod beyond its grace period.
const stopTimeout = 2 * time.Minute

// defaultGracePeriod applies to pods and containers that specify none.
const defaultGracePeriod = v1.DefaultTerminationGracePeriodSeconds * time.Second

// runtime is the container runtime. It must be safe for concurrent use.
type runtime interface {
	Pods(ctx context.Context) ([]observed.Pod, error)
	Inspect(ctx context.Context, uid types.UID) (*observed.Status, error)
	containers
	sandboxes
}

type containers interface {
	StopContainer(ctx context.Context, id string, grace time.Duration) error
	RemoveContainer(ctx context.Context, id string) error
}

type sandboxes interface {
	StopSandbox(ctx context.Context, id string) error
	RemoveSandbox(ctx context.Context, id string) error
}

// syncer stops a pod according to its spec. It must be safe for concurrent use.
type syncer interface {
	SyncTerminating(ctx context.Context, pod *v1.Pod, status *observed.Status, grace *int64) error
}

// A Drainer stops and removes the pods in a runtime that no running kubelet manages.
type Drainer struct {
	Runtime runtime
	// Mark is called before a pod gets any hook or signal, and records that its exits are no result. A pod
	// is stopped even if Mark fails. Stop requires it.
	Mark func(*observed.Status) error

	// Desired contains the pods whose spec is known, and Syncer stops these pods. Any other pod gets
	// the grace period recorded on its containers, and no hooks. Both fields are optional.
	Desired []*v1.Pod
	Syncer  syncer
}

// Stop stops every pod, group by group, and reports each group to progress. As in upstream's node
// shutdown, lower priorities stop first; a static pod also stops before its dependencies. Stop
// continues after a failure and returns all errors.
func (d Drainer) Stop(ctx context.Context, progress func(string)) error {
	pods, err := d.Runtime.Pods(ctx)
	if err != nil {
		return fmt.Errorf("list pods: %w", err)
	}
	var errs []error
	for _, group := range d.stopOrder(pods) {
		progress("stopping " + describe(group))
		errs = append(errs, d.stopGroup(ctx, group, progress))
	}
	errs = append(errs, d.stopDeadSandboxes(ctx, pods))
	return errors.Join(errs...)
}

// Remove removes every container and sandbox. The pods must have been stopped.
func (d Drainer) Remove(ctx context.Context) error {
	pods, err := d.Runtime.Pods(ctx)
	if err != nil {
		return fmt.Errorf("list pods: %w", err)
	}
	var errs []error
	for _, pod := range pods {
		for _, c := range pod.Containers {
			errs = append(errs, d.Runtime.RemoveContainer(ctx, c.ID))
		}
		for _, s := range pod.Sandboxes {
			if err := d.Runtime.StopSandbox(ctx, s.ID); err != nil {
				errs = append(errs, err)
				continue
			}
			errs = append(errs, d.Runtime.RemoveSandbox(ctx, s.ID))
		}
	}
	return errors.Join(errs...)
}

// spec returns the desired pod with the given UID, or nil.
func (d Drainer) spec(uid types.UID) *v1.Pod {
	if i := slices.IndexFunc(d.Desired, func(pod *v1.Pod) bool { return pod.UID == uid }); i >= 0 {
		return d.Desired[i]
	}
	return nil
}

// stopOrder partitions the running pods into groups that stop one after another.
func (d Drainer) stopOrder(pods []observed.Pod) [][]observed.Pod {
	byUID := map[types.UID]observed.Pod{}
	var specs []*v1.Pod
	for _, pod := range pods {
		if !isRunning(pod) {
			continue
		}
		byUID[pod.UID] = pod
		spec := d.spec(pod.UID)
		if spec == nil { // assume the default priority and no dependencies
			spec = &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID}}
		}
		specs = append(specs, spec)
	}
	var groups [][]observed.Pod
	for _, wave := range startorder.StopOrder(specs) {
		var group []observed.Pod
		for _, spec := range wave {
			group = append(group, byUID[spec.UID])
		}
		groups = append(groups, group)
	}
	return groups
}

// stopGroup stops pods concurrently.
func (d Drainer) stopGroup(ctx context.Context, pods []observed.Pod, progress func(string)) error {
	errs := make([]error, len(pods))
	markErrs := make([]error, len(pods))
	var wg sync.WaitGroup
	for i, pod := range pods {
		wg.Go(func() {
			status, err := d.Runtime.Inspect(ctx, pod.UID)
			if err == nil {
				markErrs[i] = d.Mark(status)
				err = d.stopPod(ctx, pod, status)
			}
			if err != nil {
				errs[i] = fmt.Errorf("stop pod %s/%s: %w", pod.Namespace, pod.Name, err)
			}
		})
	}
	wg.Wait()
	if err := errors.Join(markErrs...); err != nil {
		progress("an interrupted Job may count as complete: " + err.Error())
	}
	return errors.Join(errs...)
}

func (d Drainer) stopPod(ctx context.Context, pod observed.Pod, status *observed.Status) error {
	if spec := d.spec(pod.UID); spec != nil {
		ctx, cancel := context.WithTimeout(ctx, gracePeriod(spec)+stopTimeout)
		defer cancel()
		return d.Syncer.SyncTerminating(ctx, spec, status, nil)
	}

	errs := make([]error, len(status.Containers))
	var wg sync.WaitGroup
	for i, c := range status.Containers {
		wg.Go(func() {
			grace := defaultGracePeriod
			if c.Grace != nil {
				grace = *c.Grace
			}
			errs[i] = d.Runtime.StopContainer(ctx, c.ID, grace) // has its own timeout
		})
	}
	wg.Wait()

	// The sandboxes are stopped even if a container did not stop, because that kills what is left.
	for _, s := range pod.Sandboxes {
		errs = append(errs, d.Runtime.StopSandbox(ctx, s.ID))
	}
	return errors.Join(errs...)
}

// stopDeadSandboxes stops the sandboxes that exited on their own, for example because their shim
// was killed while containerd was down. Until then they occupy a network namespace, an address and
// host ports.
func (d Drainer) stopDeadSandboxes(ctx context.Context, pods []observed.Pod) error {
	var errs []error
	for _, pod := range pods {
		for _, s := range pod.Sandboxes {
			if s.State == observed.Running {
				continue // stopped with its pod
			}
			if err := d.Runtime.StopSandbox(ctx, s.ID); err != nil {
				errs = append(errs, fmt.Errorf("stop pod %s/%s: %w", pod.Namespace, pod.Name, err))
			}
		}
	}
	return errors.Join(errs...)
}

func isRunning(pod observed.Pod) bool {
	return slices.ContainsFunc(pod.Sandboxes, func(s observed.Sandbox) bool { return s.State == observed.Running }) ||
		slices.ContainsFunc(pod.Containers, func(c observed.Container) bool { return c.State == observed.Running })
}

func gracePeriod(pod *v1.Pod) time.Duration {
	if seconds := pod.Spec.TerminationGracePeriodSeconds; seconds != nil {
		return time.Duration(*seconds) * time.Second
	}
	return defaultGracePeriod
}

// describe names a group of pods in a progress message.
func describe(pods []observed.Pod) string {
	if len(pods) == 1 {
		return "pod " + pods[0].Namespace + "/" + pods[0].Name
	}
	return fmt.Sprintf("%d pods", len(pods))
}
