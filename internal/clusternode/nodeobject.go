package clusternode

import (
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodestatus"
)

// nodeSettings returns the settings for registering and updating the Node object.
func (n *Node) nodeSettings() (kubelet.NodeSettings, error) {
	k := n.cfg.Kubelet
	s := kubelet.NodeSettings{
		Registration: nodestatus.Registration{
			Never: !*k.RegisterNode, Labels: n.cfg.Labels, Taints: k.RegisterWithTaints, ProviderID: k.ProviderID, ExternalCloud: n.cfg.ExternalCloud,
		},
		MaxPods: int64(k.MaxPods), PodsPerCore: int64(k.PodsPerCore), MaxImages: new(int(*k.NodeStatusMaxImages)),
		StatusFrequency: k.NodeStatusUpdateFrequency.Duration, ReportFrequency: k.NodeStatusReportFrequency.Duration,
	}
	if err := nodestatus.CheckLabels(n.cfg.Labels); err != nil {
		return s, err
	}
	if n.cfg.NodeIP == "" {
		return s, nil
	}
	ips, ignored, err := nodestatus.ParseIPs(n.cfg.NodeIP)
	if err != nil {
		return s, err
	}
	if len(ips) == 0 {
		return s, fmt.Errorf("--node-ip %q: no valid IP address", n.cfg.NodeIP)
	}
	for _, text := range ignored {
		n.log.Warn("--node-ip is not a valid IP address", "address", text)
	}
	s.IPs = ips
	return s, nil
}
