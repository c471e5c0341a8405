// Package network is the network of a standalone node above the pod bridge: it chooses the address
// ranges of pods and Services, and wires the components that route Services and resolve their names.
//
// It starts no goroutines; [Services] adds its components to the caller's group.
package network

import (
	"context"
	"net/netip"

	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// FirstSubnet chooses the IPv4 pod subnet of a new instance.
func FirstSubnet(cfg nodeconfig.Config, others []*instance.Instance) (netip.Prefix, error) {
	subnets, err := cfg.PodSubnets()
	if err != nil {
		return netip.Prefix{}, err
	}
	routes, err := podnet.UsedSubnets("")
	if err != nil {
		return netip.Prefix{}, err
	}
	choice := podnet.Choice{Configured: subnets.IPv4, Claims: claimedRanges(others), Routes: routes}
	return choice.Choose()
}

// SettleRanges gives an instance the pod subnets and the Service range for a start with cfg. It returns
// the updated instance, even after an error. The registry of instances must be locked.
func SettleRanges(ctx context.Context, cfg nodeconfig.Config, in *instance.Instance, others []*instance.Instance) (_ *instance.Instance, err error) {
	if cfg.ContainerRuntimeEndpoint == "" {
		in, err = settleSubnets(ctx, cfg, in, others)
		if err != nil {
			return in, err
		}
	}
	return in, settleServiceRange(ctx, cfg, in, others)
}

// CheckRanges returns the error that SettleRanges would, and changes nothing.
func CheckRanges(ctx context.Context, in instance.Instance, cfg nodeconfig.Config) error {
	others, err := instance.DefaultRegistry.Others(in.Root)
	if err != nil {
		return err
	}
	if cfg.ContainerRuntimeEndpoint == "" {
		subnets, err := chooseSubnets(ctx, cfg, &in, others)
		if err != nil {
			return err
		}
		in.Subnet = subnets.IPv4
		in.SubnetIPv6 = subnets.IPv6
	}
	_, _, err = chooseServiceRange(ctx, cfg, &in, others)
	return err
}
