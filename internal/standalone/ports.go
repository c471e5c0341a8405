package standalone

import (
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/network/portregistry"
)

// newPortRegistry creates the record of which Service or workload holds each port of the host. The kubelet, which
// needs the registry, must be created before the node runs.
func (n *node) newPortRegistry() *portregistry.Registry {
	return portregistry.New(portregistry.Config{
		File:       n.in.HostPortsState(),
		Client:     n.api.admin,
		StaticPods: func() ([]*v1.Pod, bool) { return n.kubelet.staticPods() },
		Log:        n.logger("hostports"),
	})
}
