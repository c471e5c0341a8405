package clusternode

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/node/nodestatus"
)

// nodeSettings returns the settings for registering and updating the Node object.
func (n *Node) nodeSettings() (kubelet.NodeSettings, error) {
	k := n.cfg.Kubelet
	s := kubelet.NodeSettings{
		Registration: nodestatus.Registration{
			Never:         !*k.RegisterNode,
			Once:          true,
			Labels:        n.cfg.Labels,
			Taints:        k.RegisterWithTaints,
			ProviderID:    k.ProviderID,
			ExternalCloud: n.cfg.ExternalCloud,
		},
		MaxPods:         int64(k.MaxPods),
		PodsPerCore:     int64(k.PodsPerCore),
		MaxImages:       new(int(*k.NodeStatusMaxImages)),
		StatusFrequency: k.NodeStatusUpdateFrequency.Duration,
		ReportFrequency: k.NodeStatusReportFrequency.Duration,
	}
	ips, ignored, err := nodeIPs(n.cfg.NodeIP)
	for _, text := range ignored {
		n.log.Warn("--node-ip is not a valid IP address", "address", text)
	}
	s.IPs = ips
	s.PodCIDR = k.PodCIDR
	return s, errors.Join(nodestatus.CheckLabels(n.cfg.Labels), err)
}

// nodeIPs parses --node-ip. Invalid entries are ignored if a valid one remains.
func nodeIPs(text string) (ips []netip.Addr, ignored []string, err error) {
	ips, ignored, err = nodestatus.ParseIPs(text)
	if err == nil && text != "" && len(ips) == 0 {
		return nil, nil, fmt.Errorf("--node-ip %q: no valid IP address: give one such as 10.0.0.5, or omit the flag", text)
	}
	return ips, ignored, err
}
