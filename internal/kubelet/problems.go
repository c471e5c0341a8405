package kubelet

import (
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodeinfo"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// Problems returns the current problems, sorted by object: those of the node, of the objects read
// from the API, and those of pods that their status does not show.
func (k *Kubelet) Problems() []health.Problem {
	var mirrors []health.Problem
	if !k.env.apiFailed() {
		mirrors = k.pods.mirrors.Problems()
	}
	return health.Merge(
		k.nodeProblems(),
		k.sources.api.Problems(),
		k.objects.store.Problems(),
		k.pods.loop.Problems(),
		k.resources.cpus.Problems(k.env.NodeName),
		k.resources.devices.Problems(k.env.NodeName),
		k.resources.claims.Problems(),
		k.volumes.manager.Problems(),
		k.pods.workers.Problems(),
		k.pods.prober.Problems(),
		k.pods.gate.Problems(),
		k.volumes.plugins.Problems(),
		k.volumes.csiNode.Problems(),
		k.reclaim.logs.Problems(),
		mirrors,
		k.env.checkpointer.Problems(),
	)
}

// nodeProblems returns the problems that prevent the node from running pods, or soon will.
func (k *Kubelet) nodeProblems() []health.Problem {
	var problems []health.Problem
	add := func(code health.Code, severity health.Severity, err error, hint shellword.Remedy) {
		if err != nil {
			problems = append(problems, health.Problem{Code: code, Severity: severity, Message: err.Error(), Hint: hint})
		}
	}
	state := k.env.nodeState
	for _, err := range []error{state.RuntimeErr(), state.NetworkErr(), k.env.runtime.pleg.Healthy(), k.pods.loop.Healthy()} {
		add(health.NodeNotReady, health.Error, err, "")
	}
	if state.Node() == nil && !k.env.apiFailed() {
		add(health.NodeNotReady, health.Error, nodeinfo.ErrNotRegistered, "")
	}
	add(health.NodeUpdateRejected, health.Error, state.WriteErr(), "repair or delete the webhook or policy that the message names, or free space for the API")
	add(health.GracefulShutdownUnavailable, health.Error, k.node.shutdown.Problem(), "")
	// This is only a warning. Once the disk is too full for pods, the eviction manager reports an error.
	add(health.ImageCleanupFailed, health.Warning, k.reclaim.images.Err(), "")
	problems = append(problems, k.reclaim.evictions.Problems()...)
	for i := range problems {
		problems[i].Object = health.Node(k.env.NodeName)
	}
	return problems
}
