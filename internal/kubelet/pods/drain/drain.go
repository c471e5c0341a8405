// Package drain stops all pods of a node.
//
// A [Drainer] acts on the runtime directly, when no kubelet is running. A [Shutdown] acts through
// the pod workers of a running kubelet, during a graceful node shutdown.
package drain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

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
	RemoveContainer(ctx context.Context, id string) error
	sandboxes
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

	// Mark records that the exits of a pod's running containers will be no result, so that they run again.
	Mark func(*observed.Status) error
	// StopOrphan stops a pod whose spec is unknown, by what its containers record.
	StopOrphan func(context.Context, *observed.Status) error

	// Desired contains the pods whose spec is known, and Syncer stops these pods. Both fields are optional.
	Desired []*v1.Pod
	Syncer  syncer
}

// Stop stops every pod, group by group, and reports each group to progress. As in upstream's node
// shutdown, lower priorities stop first; a static pod also stops before its dependencies. If ctx has a
// deadline, Stop shortens the grace periods that do not fit; otherwise it limits each to one hour.
// It continues after a failure and returns all errors.
func (d Drainer) Stop(ctx context.Context, progress func(string)) error {
	pods, err := d.Runtime.Pods(ctx)
	if err != nil {
		return fmt.Errorf("list pods: %w", err)
	}
	groups := d.stopOrder(pods)
	periods := make([]time.Duration, len(groups))
	for i, group := range groups {
		for _, pod := range group {
			periods[i] = max(periods[i], gracePeriod(d.spec(pod.UID)))
		}
	}

	var errs []error
	for i, group := range groups {
		progress("stopping " + describe(group))
		limit := graceLimit(ctx, periods[i:])
		for _, pod := range group {
			if grace := min(gracePeriod(d.spec(pod.UID)), limit); grace > defaultGracePeriod {
				progress(fmt.Sprintf("waiting up to %v for pod %s/%s", grace.Truncate(time.Second), pod.Namespace, pod.Name))
			}
		}
		errs = append(errs, d.stopGroup(ctx, group, limit, progress))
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

// stopGroup stops pods concurrently, each with a grace period of at most limit.
func (d Drainer) stopGroup(ctx context.Context, pods []observed.Pod, limit time.Duration, progress func(string)) error {
	errs := make([]error, len(pods))
	var wg sync.WaitGroup
	for i, pod := range pods {
		wg.Go(func() {
			if err := d.stopPod(ctx, pod, limit, progress); err != nil {
				errs[i] = fmt.Errorf("stop pod %s/%s: %w", pod.Namespace, pod.Name, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (d Drainer) stopPod(ctx context.Context, pod observed.Pod, limit time.Duration, progress func(string)) error {
	status, err := d.Runtime.Inspect(ctx, pod.UID)
	if err != nil {
		return err
	}
	if err := d.Mark(status); err != nil { // A full disk must not prevent the stop.
		progress(fmt.Sprintf("pod %s/%s may count as complete: %v", pod.Namespace, pod.Name, err))
	}
	spec := d.spec(pod.UID)
	if spec == nil {
		return d.stopOrphan(ctx, status, limit)
	}

	grace := min(gracePeriod(spec), limit)
	ctx, cancel := context.WithTimeout(ctx, grace+stopTimeout)
	defer cancel()
	return d.Syncer.SyncTerminating(ctx, spec, status, new(int64(grace.Seconds())))
}

func (d Drainer) stopOrphan(ctx context.Context, status *observed.Status, limit time.Duration) error {
	for i := range status.Containers {
		c := &status.Containers[i]
		c.Grace = new(min(ptr.Deref(c.Grace, defaultGracePeriod), limit))
	}
	return d.StopOrphan(ctx, status)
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

// gracePeriod returns the grace period of a pod, which may be nil.
func gracePeriod(pod *v1.Pod) time.Duration {
	if pod == nil {
		return defaultGracePeriod
	}
	seconds := cmp.Or(pod.DeletionGracePeriodSeconds, pod.Spec.TerminationGracePeriodSeconds)
	if seconds == nil {
		return defaultGracePeriod
	}
	return time.Duration(*seconds) * time.Second
}

// describe names a group of pods in a progress message.
func describe(pods []observed.Pod) string {
	if len(pods) == 1 {
		return "pod " + pods[0].Namespace + "/" + pods[0].Name
	}
	return fmt.Sprintf("%d pods", len(pods))
}
