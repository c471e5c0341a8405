//go:build full

package differential

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
)

// A pod is at rest if its kubelet has nothing more to do, and its status says so. Only then can the next action have the
// same effect on both nodes. These rules follow from the API's contract alone, and apply to either kubelet.

func hasFinished(pod *v1.Pod) bool { return pod != nil && podutil.IsPodTerminal(pod) }

func containerStatuses(pod *v1.Pod) []v1.ContainerStatus {
	return slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses, pod.Status.EphemeralContainerStatuses)
}

// checkRest returns why the pod is not at rest, or nil.
func (s *side) checkRest() error {
	switch {
	case s.isRemoved:
		return s.checkRemoved()
	case s.pod == nil:
		return errors.New("the pod does not exist")
	case hasFinished(s.pod):
		return s.checkStopped()
	case !s.isStatic && s.pod.Status.ObservedGeneration != s.pod.Generation:
		return errors.New("the status is of an older generation")
	}
	for _, c := range s.pod.Status.Conditions {
		if c.Status == v1.ConditionTrue && (c.Type == v1.PodResizeInProgress || c.Type == v1.AllContainersRestarting) {
			return fmt.Errorf("the pod has the condition %s", c.Type)
		}
	}

	var errs []error
	for c, kind := range podutil.ContainerIter(&s.pod.Spec, podutil.AllContainers) {
		if err := s.checkContainer(c, kind); err != nil {
			errs = append(errs, fmt.Errorf("container %s %w", c.Name, err))
		}
	}
	if !slices.ContainsFunc(s.pod.Status.ContainerStatuses, func(c v1.ContainerStatus) bool { return c.State.Running != nil }) {
		errs = append(errs, errors.New("no container runs, but the pod has not finished"))
	}
	return errors.Join(errs...)
}

// checkRemoved returns nil once the kubelet has deleted the pod, of which only the finalizer is left.
func (s *side) checkRemoved() error {
	isDeleted := s.pod == nil || hasFinished(s.pod) && s.pod.DeletionGracePeriodSeconds != nil && *s.pod.DeletionGracePeriodSeconds == 0
	if !isDeleted {
		return errors.New("the pod is not deleted")
	}
	return s.checkStopped()
}

func (s *side) checkStopped() error {
	for name, p := range s.processes {
		if p.isAlive() {
			return fmt.Errorf("container %s still runs", name)
		}
	}
	return nil
}

func (s *side) checkContainer(c *v1.Container, kind podutil.ContainerType) error {
	status, _ := podutil.GetContainerStatus(containerStatuses(s.pod), c.Name)
	if exit := status.State.Terminated; exit != nil {
		isDone := kind == podutil.EphemeralContainers || kind == podutil.InitContainers && c.RestartPolicy == nil && exit.ExitCode == 0
		if !isDone && podutil.ContainerShouldRestart(*c, s.pod.Spec, exit.ExitCode) {
			return errors.New("is about to restart")
		}
		return nil
	}

	p := s.processes[c.Name]
	isReady := c.ReadinessProbe == nil || exists(filepath.Join(s.dir, "ready"))
	switch {
	case status.State.Running == nil:
		return errors.New("has not started")
	case !s.host.process(status.ContainerID).isAlive() || !s.host.process(p.sandbox).isAlive():
		return errors.New("or its sandbox has exited")
	case !strings.HasSuffix(s.journal()[c.Name], "start stay; "):
		return errors.New("is starting or stopping")
	case c.LivenessProbe != nil && !exists(filepath.Join(s.dir, c.Name+".alive")):
		return errors.New("is about to fail its liveness probe")
	case status.Image != c.Image:
		return errors.New("has another image")
	case kind != podutil.EphemeralContainers && status.Ready != isReady:
		return fmt.Errorf("has the readiness %t", status.Ready)
	}
	return nil
}
