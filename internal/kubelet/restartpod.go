package kubelet

import (
	"context"
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// RestartPod stops a pod's containers gracefully, and returns once it has begun to start them in a new
// sandbox. pod must come from [Kubelet.Pods]. Its volumes are left unchanged.
func (k *Kubelet) RestartPod(ctx context.Context, pod *v1.Pod) error {
	if err := checkRestartable(pod); err != nil {
		return err
	}
	if !k.pods.workers.Known(pod.UID) || k.IsTerminating(pod.UID) {
		return errors.New("the pod is not running")
	}
	done := k.pods.syncer.Restart(pod.UID)
	k.pods.workers.Trigger(pod.UID)
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// checkRestartable rejects a pod that would not run again once its containers have stopped.
func checkRestartable(pod *v1.Pod) error {
	const remedy = "delete the pod, or edit its manifest, to run it again"
	if lifecycle.Terminal(pod) {
		return fmt.Errorf("status.phase is %s: %s", pod.Status.Phase, remedy)
	}
	if policy := pod.Spec.RestartPolicy; policy != v1.RestartPolicyAlways {
		return fmt.Errorf("spec.restartPolicy is %s, so stopping its containers would end the pod: %s", policy, remedy)
	}
	for i, c := range pod.Spec.Containers {
		if policy := c.RestartPolicy; policy != nil && *policy != v1.ContainerRestartPolicyAlways {
			return fmt.Errorf("spec.containers[%d].restartPolicy is %s, so that container would not start again: %s", i, *policy, remedy)
		}
	}
	return nil
}

// MayRun reports false if the runtime is known to have no running container of a pod, which the kubelet need not know yet.
func (k *Kubelet) MayRun(ctx context.Context, namespace, name string) bool {
	pods, err := k.env.runtime.client.Pods(ctx)
	return err != nil || slices.ContainsFunc(pods, func(pod observed.Pod) bool {
		return pod.Namespace == namespace && pod.Name == name && slices.ContainsFunc(pod.Containers, func(c observed.Container) bool { return c.State == observed.Running })
	})
}
