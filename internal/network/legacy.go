package network

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/network/serviceproxy"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// This file handles a node that was upgraded from 0.2.0 or earlier. Those releases let every host reach the pods. They
// also stored NetworkPolicies and the requested addresses of LoadBalancers without applying them, and applying them
// now could cut running pods off.

// withExemptions returns next with the exemptions of an upgraded node. They begin only at the first start after the
// upgrade, when last is nil. An exemption ends permanently once it is not needed. If there are no exemptions, the
// API is not queried.
func withExemptions(ctx context.Context, client kubernetes.Interface, settings nodeconfig.Network, last *state, next state) (state, error) {
	isJustUpgraded := last == nil
	mayIgnorePolicies := isJustUpgraded || last.IgnorePolicies
	isEnforcedBySetting := settings.EnforcePolicies != nil && *settings.EnforcePolicies
	if mayIgnorePolicies && !isEnforcedBySetting {
		policies, err := client.NetworkingV1().NetworkPolicies(metav1.NamespaceAll).List(ctx, metav1.ListOptions{Limit: 1})
		if err != nil {
			return next, fmt.Errorf("list NetworkPolicies: %w", err)
		}
		next.IgnorePolicies = len(policies.Items) > 0
	}

	if !isJustUpgraded && len(last.Unpinned) == 0 {
		return next, nil
	}
	services, err := client.CoreV1().Services(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return next, fmt.Errorf("list Services: %w", err)
	}

	next.Unpinned = serviceproxy.Pins{}
	for _, service := range services.Items {
		requested := loadbalancer.RequestedAddresses(&service)
		if requested == "" || !loadbalancer.IsDefault(&service) {
			continue
		}
		// A Service loses its exemption when it requests other addresses.
		if isJustUpgraded || last.Unpinned[service.UID] == requested {
			next.Unpinned[service.UID] = requested
		}
	}
	return next, nil
}

func (s *Services) unpinned() serviceproxy.Pins {
	if current := s.state.Load(); current != nil {
		return current.Unpinned
	}
	return nil
}

// reportAccess warns an upgraded node until its operator has chosen who may reach the pods.
func (s *Services) reportAccess() {
	if s.cfg.Node.Network.Access(s.cfg.Instance).Restricted {
		return
	}
	s.cfg.Status.SetProblems("pod network access", []health.Problem{{
		Code:     health.PodNetworkOpen,
		Severity: health.Warning,
		Object:   health.Node(s.cfg.Node.NodeName),
		Message:  "every host with a route to " + s.cfg.Instance.Subnet.String() + " reaches the pods, as before the upgrade to 0.3.0",
		Hint:     "list the networks that need such access in network.allowedNetworks of the configuration file, or set it to [] for none",
	}})
}
