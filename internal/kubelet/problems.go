package kubelet

import (
	"errors"

	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodeinfo"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Problems returns the current problems, sorted by object: those of the node, of the objects read
// from the API, and those of pods that their status does not show.
func (k *Kubelet) Problems() []health.Problem {
	var mirrors []health.Problem
	if !k.env.apiFailed() {
		mirrors = k.pods.mirrors.Problems()
	}
	return health.Join(
		k.nodeProblems(),
		k.sources.api.Problems(),
		k.objects.store.Problems(),
		k.pods.loop.Problems(),
		k.volumes.manager.Problems(), // before the workers, which repeat its errors
		k.pods.workers.Problems(),
		k.volumes.plugins.Problems(),
		k.volumes.csiNode.Problems(),
		mirrors,
		k.env.checkpointer.Problems(),
	)
}

// Remedies for the problems of the node.
const (
	hintUpdateRejected = "pods keep running; repair or delete the webhook or policy that the message names, or free space for the API"
	hintPressure       = "free what is short, or change the eviction thresholds in the kubelet's configuration"
)

// nodeProblems returns the problems that prevent the node from running pods, or soon will.
func (k *Kubelet) nodeProblems() []health.Problem {
	var problems []health.Problem
	add := func(code health.Code, err error, hint string) {
		if err != nil {
			problems = append(problems, health.Problem{
				Code: code, Severity: health.Error, Object: health.Node(k.env.NodeName), Message: err.Error(), Hint: hint,
			})
		}
	}
	state := k.env.nodeState
	for _, err := range []error{state.RuntimeErr(), state.NetworkErr(), k.env.runtime.pleg.Healthy(), k.pods.loop.Healthy()} {
		add(health.NodeNotReady, err, "")
	}
	if state.Node() == nil && !k.env.apiFailed() {
		add(health.NodeNotReady, nodeinfo.ErrNotRegistered, "")
	}
	add(health.NodeUpdateRejected, state.WriteErr(), hintUpdateRejected)
	add(health.ImageCleanupFailed, k.reclaim.images.Err(), "")
	add(health.GracefulShutdownUnavailable, k.node.shutdown.Problem(), "")
	for _, message := range k.reclaim.evictions.Problems() {
		add(health.ResourcePressure, errors.New(message), hintPressure)
	}
	return problems
}
