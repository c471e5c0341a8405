package podsync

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
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// minGrace is the minimum time that a container gets to exit, as upstream.
const minGrace = 2 * time.Second

// gracePeriod returns how long a container of the pod gets to exit. probe is the probe whose
// failure kills it, or nil.
func gracePeriod(pod *v1.Pod, probe *v1.Probe) time.Duration {
	seconds := int64(v1.DefaultTerminationGracePeriodSeconds)
	switch {
	case pod.DeletionGracePeriodSeconds != nil:
		seconds = *pod.DeletionGracePeriodSeconds
	case probe != nil && probe.TerminationGracePeriodSeconds != nil:
		seconds = *probe.TerminationGracePeriodSeconds
	case pod.Spec.TerminationGracePeriodSeconds != nil:
		seconds = *pod.Spec.TerminationGracePeriodSeconds
	}
	return time.Duration(seconds) * time.Second
}

// killPod stops the containers concurrently, respecting the order of sidecars, and then the
// sandboxes. pod is nil for an orphan, which uses the preStop hook and the grace period recorded on
// each container, if any.
func (s *Syncer) killPod(ctx context.Context, pod *v1.Pod, status *observed.Status, grace time.Duration) error {
	var running []*observed.ContainerStatus
	for i := range status.Containers {
		if c := &status.Containers[i]; c.State == observed.Running || c.State == observed.Unknown {
			running = append(running, c)
		}
	}

	order := newStopOrder(pod, running)
	deadline := time.Now().Add(grace)
	errs := make([]error, len(running))
	var wg sync.WaitGroup
	for i, c := range running {
		k := stop{podUID: status.UID, id: c.ID, name: c.Name, grace: grace, ips: s.podIPs(status), order: order}
		owner := pod
		if pod == nil {
			owner = recordedPod(status, c)
			if c.Grace != nil {
				k.grace = *c.Grace
			}
		}
		wg.Go(func() { errs[i] = s.killContainer(ctx, owner, k) })
	}

	wg.Wait()
	// Stopping a sandbox kills the containers that did not stop, so that waits for the end of the grace period.
	if err := errors.Join(errs...); err != nil && (time.Until(deadline) > time.Second || ctx.Err() != nil) {
		return err
	}
	return errors.Join(append(errs, s.stopSandboxes(ctx, status))...)
}

// stopSandboxes stops the sandboxes that this process has not stopped yet, because each stop runs all CNI plugins.
// The runtime's state cannot decide that: a sandbox that is not ready may still have its address.
func (s *Syncer) stopSandboxes(ctx context.Context, status *observed.Status) error {
	s.mu.Lock()
	before := s.mu.stopped[status.UID]
	s.mu.Unlock()

	var stopped []string
	var errs []error
	for _, sandbox := range status.Sandboxes {
		id := sandbox.GetId()
		if !slices.Contains(before, id) {
			if err := s.cfg.Runtime.StopSandbox(ctx, id); err != nil {
				errs = append(errs, err)
				continue
			}
		}
		stopped = append(stopped, id)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.stopped[status.UID] = stopped
	return errors.Join(errs...)
}

// markInterrupted announces that the node stops a pod's containers for its own reasons. It only logs an error,
// because an eviction must also work on a full disk.
func (s *Syncer) markInterrupted(status *observed.Status) {
	if err := s.cfg.Dirs.MarkInterrupted(status); err != nil {
		s.log.Warn("cannot record the interruption; an exit with code 0 may count as a success", "pod", status.Namespace+"/"+status.Name, "err", err)
	}
}

// recordedPod returns as much of an orphan's spec as the preStop hook of c needs, or nil if c has no
// hook.
func recordedPod(status *observed.Status, c *observed.ContainerStatus) *v1.Pod {
	if c.PreStop == nil {
		return nil
	}
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: status.Namespace, Name: status.Name, UID: status.UID},
		Spec:       v1.PodSpec{Containers: []v1.Container{{Name: c.Name, Ports: c.Ports, Lifecycle: &v1.Lifecycle{PreStop: c.PreStop}}}},
	}
}

// podIPs returns the addresses at which hooks reach a pod: the node's if the pod uses the host
// network.
func (s *Syncer) podIPs(status *observed.Status) []string {
	if status.ReadySandbox().GetLinux().GetNamespaces().GetOptions().GetNetwork() == runtimeapi.NamespaceMode_NODE {
		return s.cfg.Node().IPs
	}
	return orderedIPs(status, s.cfg.Node())
}

// orderedIPs returns the addresses of a pod that has its own network, as its API status shows them.
func orderedIPs(status *observed.Status, node *criconfig.Node) []string {
	if len(node.IPs) == 0 {
		return status.PodIPs("")
	}
	return status.PodIPs(node.IPs[0])
}

// A stop describes how to stop one container.
type stop struct {
	podUID  types.UID // set if the container may have been marked as interrupted
	id      string
	name    string
	message string // for the event; empty for the default
	grace   time.Duration
	ips     []string   // the pod's IPs, for hooks
	order   *stopOrder // nil if unordered
}

// killContainer runs a container's preStop hook and stops it. The hook and the wait for other
// containers count against the grace period.
func (s *Syncer) killContainer(ctx context.Context, pod *v1.Pod, k stop) error {
	deadline := time.Now().Add(k.grace)
	if pod != nil {
		s.cfg.Journal.Stopping(pod.UID, k.id, s.ender(k.id))
		if k.message == "" {
			k.message = "Stopping container " + k.name
		}
		s.events.container(pod, k.name, v1.EventTypeNormal, reason.Killing, k.message)
		c := criconfig.Container(pod, k.name)
		hasHook := c != nil && c.Lifecycle != nil && c.Lifecycle.PreStop != nil
		if hasHook && k.grace > 0 && !s.hasRunPreStop(pod.UID, k.id) {
			end := s.preStop(ctx, pod, c, k)
			defer end()
			if ctx.Err() == nil {
				s.rememberPreStop(pod.UID, k.id)
			}
		}
	}

	k.order.wait(ctx, k.name, time.Until(deadline))
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := s.cfg.Dirs.MarkSignalled(k.podUID, k.id); err != nil {
		s.log.Warn("cannot record the signal; an exit with code 0 may count as a success", "podUID", k.podUID, "container", k.name, "err", err)
	}
	left := max(time.Until(deadline), minGrace).Round(time.Second)
	if pod != nil {
		s.cfg.Journal.Signalling(pod.UID, k.id, left)
	}
	if err := s.cfg.Runtime.StopContainer(ctx, k.id, left); err != nil {
		return fmt.Errorf("stop %s: %w", k.name, err)
	}
	k.order.done(k.name)
	return nil
}

// ender returns the probe that a container has failed, or else journal.Request.
func (s *Syncer) ender(containerID string) journal.Ender {
	if healthy, known := s.cfg.Probes.Liveness(containerID); known && !healthy {
		return journal.LivenessProbe
	}
	if healthy, known := s.cfg.Probes.Startup(containerID); known && !healthy {
		return journal.StartupProbe
	}
	return journal.Request
}

// preStop runs the hook and waits for it for at most the grace period. As upstream, a command that
// takes longer continues until the container is killed. The caller then calls end, which cancels the
// hook and waits for it. The hook's output is logged but left out of the event, which has a wider audience.
func (s *Syncer) preStop(ctx context.Context, pod *v1.Pod, c *v1.Container, k stop) (end func()) {
	log := s.log.With("pod", pod.Namespace+"/"+pod.Name, "container", c.Name)
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() {
		ended <- s.runHook(ctx, pod, c, c.Lifecycle.PreStop, hookTarget{containerID: k.id, ips: k.ips})
	}()
	graceOver := time.NewTimer(k.grace)
	defer graceOver.Stop()
	select {
	case err := <-ended:
		cancel()
		if err != nil {
			log.Warn("preStop hook failed", "err", err)
			s.events.container(pod, c.Name, v1.EventTypeWarning, reason.FailedPreStopHook, "PreStopHook failed")
		}
		return func() {}
	case <-graceOver.C:
		log.Warn("preStop hook did not complete within the grace period")
	case <-ctx.Done():
	}
	return func() {
		cancel()
		if err := <-ended; err != nil {
			log.Debug("preStop hook was cancelled", "err", err)
		}
	}
}

// A stopOrder orders the termination of a pod's containers: regular containers first, then the
// sidecars in reverse order.
type stopOrder struct {
	ended map[string]chan struct{} // by container name; closed when the container has stopped
	after map[string][]string      // the containers that each container waits for

	mu     sync.Mutex
	closed map[string]bool // guarded by mu: the channels that are closed
}

// newStopOrder returns the order for the running containers, or nil if the pod has no sidecars.
func newStopOrder(pod *v1.Pod, running []*observed.ContainerStatus) *stopOrder {
	if pod == nil {
		return nil
	}
	var stopFirst []string // the containers that stop before the next sidecar
	for i := range pod.Spec.Containers {
		stopFirst = append(stopFirst, pod.Spec.Containers[i].Name)
	}

	o := &stopOrder{ended: map[string]chan struct{}{}, after: map[string][]string{}, closed: map[string]bool{}}
	for _, c := range running {
		o.ended[c.Name] = make(chan struct{})
	}
	hasSidecars := false
	for i := len(pod.Spec.InitContainers) - 1; i >= 0; i-- {
		c := &pod.Spec.InitContainers[i]
		if !criconfig.IsSidecar(c) {
			continue
		}
		hasSidecars = true
		o.after[c.Name] = stopFirst
		stopFirst = append(slices.Clip(stopFirst), c.Name)
	}

	if !hasSidecars {
		return nil
	}
	return o
}

// wait blocks until the named container may stop, for at most limit.
func (o *stopOrder) wait(ctx context.Context, name string, limit time.Duration) {
	if o == nil || limit <= 0 {
		return
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for _, other := range o.after[name] {
		ended, ok := o.ended[other]
		if !ok {
			continue // not running
		}
		select {
		case <-ended:
		case <-timer.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// done records that the named container has stopped.
func (o *stopOrder) done(name string) {
	if o == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if ch, ok := o.ended[name]; ok && !o.closed[name] {
		o.closed[name] = true
		close(ch)
	}
}
