package kubelet

import (
	"errors"

	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodeinfo"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Problems returns the current problems, sorted by object: those of the node, of the objects read
// from the API, and those of pods that their status does not show.
func (k *Kubelet) Problems() []health.Problem {
	return health.Join(
		k.nodeProblems(),
		k.sources.api.Problems(),
		k.objects.store.Problems(),
		k.pods.loop.Problems(),
		k.volumes.manager.Problems(), // before the workers, which repeat its errors
		k.pods.workers.Problems(),
		k.volumes.plugins.Problems(),
		k.volumes.csiNode.Problems(),
		k.pods.mirrors.Problems(),
		k.env.checkpointer.Problems(),
	)
}

// nodeProblems returns the problems that prevent the node from running pods, or soon will.
func (k *Kubelet) nodeProblems() []health.Problem {
	var problems []health.Problem
	add := func(code health.Code, err error) {
		if err != nil {
			problems = append(problems, health.Problem{Code: code, Severity: health.Error, Object: health.Node(k.env.NodeName), Message: err.Error()})
		}
	}
	add(health.NodeNotReady, k.env.nodeState.RuntimeErr())
	add(health.NodeNotReady, k.env.nodeState.NetworkErr())
	add(health.NodeNotReady, k.env.runtime.pleg.Healthy())
	add(health.NodeNotReady, k.pods.loop.Healthy())
	if k.env.nodeState.Node() == nil {
		add(health.NodeNotReady, nodeinfo.ErrNotRegistered)
	}
	add(health.ImageCleanupFailed, k.reclaim.images.Err())
	add(health.GracefulShutdownUnavailable, k.node.shutdown.Problem())
	for _, message := range k.reclaim.evictions.Problems() {
		add(health.ResourcePressure, errors.New(message))
	}
	return problems
}
