package kubelet

import (
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/problem"
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodeinfo"
)

// Problems returns the current problems, sorted by object: those of the node, of the objects read
// from the API, and those of pods that their status does not show.
func (k *Kubelet) Problems() []problem.Problem {
	return problem.Join(
		k.nodeProblems(),
		k.sources.api.Problems(),
		k.objects.store.Problems(),
		k.pods.loop.Problems(),
		k.pods.workers.Problems(),
		k.volumes.manager.Problems(),
		k.volumes.plugins.Problems(),
		k.volumes.csiNode.Problems(),
		k.pods.mirrors.Problems(),
		k.env.checkpointer.Problems(),
	)
}

// nodeProblems returns the problems that prevent the node from running pods, or soon will.
func (k *Kubelet) nodeProblems() []problem.Problem {
	var problems []problem.Problem
	add := func(message string) {
		problems = append(problems, problem.Problem{Object: "Node " + k.env.NodeName, Message: message})
	}
	for _, err := range []error{
		k.env.nodeState.RuntimeErr(),
		k.env.nodeState.NetworkErr(),
		k.env.runtime.pleg.Healthy(),
		k.pods.loop.Healthy(),
		k.reclaim.images.Err(),
		k.node.shutdown.Problem(),
	} {
		if err != nil {
			add(err.Error())
		}
	}
	for _, message := range k.reclaim.evictions.Problems() {
		add(message)
	}
	if k.env.nodeState.Node() == nil {
		add(nodeinfo.ErrNotRegistered.Error())
	}
	return problems
}
