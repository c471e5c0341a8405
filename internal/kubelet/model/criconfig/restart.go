package criconfig

import (
	v1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
)

// RestartsAll reports whether the first restart rule that matches a container's exit code restarts
// all containers of the pod.
func RestartsAll(c *v1.Container, exitCode int32) bool {
	rule, ok := podutil.FindMatchingContainerRestartRule(*c, exitCode)
	return ok && rule.Action == v1.ContainerRestartRuleActionRestartAllContainers
}
