package kubelet

import "github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"

// WaitForPredecessors makes each pod wait while a pod that it replaces can still write its data; see package
// succession. Upstream's kubelet does not wait. It must be called before Run.
func (k *Kubelet) WaitForPredecessors(replaces succession.ReplacesFunc) {
	k.pods.gate = succession.New(succession.Config{
		Desired:  k.pods.loop.Specs,
		Synced:   k.pods.workers.Synced,
		Workers:  k.pods.workers.Snapshot,
		Observed: k.env.runtime.pleg.Pods,
		Inspect:  k.env.runtime.client.Inspect,
		Replaces: replaces,
		Recorder: k.env.events,
		Log:      k.env.logger("succession"),
	})
	k.pods.syncer.SetGate(k.pods.gate)
}
