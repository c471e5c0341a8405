package standalone

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
)

// healthListener opens the kubelet's unauthenticated health port. It returns nil if the port is
// disabled.
func (n *node) healthListener(ctx context.Context) (net.Listener, error) {
	k := &n.cfg.Kubelet
	if k.HealthzPort == nil || *k.HealthzPort == 0 {
		return nil, nil //nolint:nilnil // there is none
	}
	l, err := listen(ctx, netip.MustParseAddr(cmp.Or(k.HealthzBindAddress, "127.0.0.1")), int(*k.HealthzPort))
	if err != nil {
		return nil, fmt.Errorf("serve the kubelet's health endpoint: %w (choose another port with kubelet.healthzPort, 0 for none)", err)
	}
	return l, nil
}
