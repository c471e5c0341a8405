package kubelet

import "github.com/holdfast-dev/holdfast/internal/kubelet/model/problem"

// Faults returns what is wrong now, by object: with the node, with what is read
// from the API, and with pods beyond what their status says.
func (k *Kubelet) Problems() []problem.Problem {
	return problem.Join(
		k.nodeFaults(), k.api.Problems(), k.objects.Problems(),
		k.loop.Problems(), k.workers.Problems(), k.volumes.Problems(), k.plugins.Problems(), k.csiNode.Problems(), k.mirrors.Problems(), k.checkpoint.Problems(),
	)
}

// nodeFaults returns what keeps the node from running pods, or soon will.
func (k *Kubelet) nodeFaults() []problem.Problem {
	var faults []problem.Problem
	for _, err := range []error{k.node.RuntimeErr(), k.node.NetworkErr(), k.pleg.Healthy(), k.loop.Healthy(), k.images.Err(), k.shutdown.Problem()} {
		if err != nil {
			faults = append(faults, problem.Problem{Object: "Node " + k.cfg.NodeName, Message: err.Error()})
		}
	}
	for _, text := range k.evictions.Problems() {
		faults = append(faults, problem.Problem{Object: "Node " + k.cfg.NodeName, Message: text})
	}
	if k.node.Node() == nil {
		faults = append(faults, problem.Problem{Object: "Node " + k.cfg.NodeName, Message: errNotRegistered.Error()})
	}
	return faults
}
