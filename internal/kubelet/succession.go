package kubelet

import (
	"context"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
)

// GuardData makes each pod that writes data wait until a policy lets it start; see package succession.
// Upstream's kubelet does not wait. It must be called before Run.
func (k *Kubelet) GuardData(policy succession.Policy, isHeld func(context.Context, workload.Key) (bool, error)) {
	k.pods.gate = succession.New(succession.Config{
		Desired:  k.pods.loop.Specs,
		Synced:   k.pods.workers.Synced,
		Workers:  k.pods.workers.Snapshot,
		Observed: k.env.runtime.pleg.Pods,
		Inspect:  k.env.runtime.client.Inspect,
		Policy:   policy,
		IsHeld:   isHeld,
		Recorder: k.env.events,
		Log:      k.env.logger("succession"),
	})
	k.pods.syncer.SetGate(k.pods.gate)
}
