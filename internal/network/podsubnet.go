package network

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

// settleSubnets moves an existing instance to other subnets if that is necessary and possible.
func settleSubnets(ctx context.Context, cfg nodeconfig.Config, in *instance.Instance, others []*instance.Instance) (*instance.Instance, error) {
	next, err := chooseSubnets(ctx, cfg, in, others)
	if err != nil {
		return in, err
	}
	if next.IPv4 != in.Subnet {
		cfg.Log.Warn("pod subnet changed", "from", in.Subnet, "to", next.IPv4)
		in, err = in.Move(next.IPv4)
		if err != nil {
			return in, err
		}
	}

	if next.IPv6 == in.SubnetIPv6 {
		return in, nil
	}
	if !next.IPv6.IsValid() {
		note, err := runtimehost.New(nodeconfig.RuntimeHost(in, cfg.Log, nil)).RemoveIPv6(ctx)
		if err != nil {
			return in, err
		}
		if note != "" {
			cfg.Progress(note)
		}
	}
	return in.MoveIPv6(next.IPv6)
}

// chooseSubnets returns the subnets for settleSubnets, and changes nothing.
func chooseSubnets(ctx context.Context, cfg nodeconfig.Config, in *instance.Instance, others []*instance.Instance) (next nodeconfig.CIDRs, err error) {
	configured, err := cfg.PodSubnets()
	if err != nil {
		return next, err
	}

	choice := podnet.Choice{Configured: configured.IPv4, Claims: claimedRanges(others)}
	choice.Routes, err = podnet.UsedSubnets(in.Bridge())
	if err != nil {
		return next, err
	}
	choice.Running, err = runtimehost.New(nodeconfig.RuntimeHost(in, cfg.Log, nil)).HasProcesses()
	if err != nil {
		return next, err
	}

	choice.Current = in.Subnet
	next.IPv4, err = choice.Choose()
	if err != nil {
		return next, fmt.Errorf("choose a subnet for the pods: %w", err)
	}
	if err := cfg.Kubelet.CheckMaxPods(next.IPv4); err != nil {
		return next, err
	}

	next.IPv6 = configured.IPv6
	if cfg.PodCIDR == "" {
		next.IPv6 = in.SubnetIPv6
	}

	choice.Configured = next.IPv6
	choice.Current = in.SubnetIPv6
	if err := checkIPv6Subnet(ctx, cfg, in, choice); err != nil {
		return next, fmt.Errorf("podCIDR: %w", err)
	}
	return next, nil
}

// checkIPv6Subnet returns an error if the instance cannot start with the configured IPv6 subnet,
// which may be none.
func checkIPv6Subnet(ctx context.Context, cfg nodeconfig.Config, in *instance.Instance, choice podnet.Choice) error {
	if choice.Running && choice.Configured != choice.Current {
		return errors.New("the IPv6 subnet cannot change while pods run: stop them first (holdfast down)")
	}
	if choice.Configured.IsValid() {
		// The checks are independent, so the operator sees all problems at once.
		_, errChoice := choice.Choose()
		errMaxPods := cfg.Kubelet.CheckMaxPods(choice.Configured)
		errSupport := podnet.SupportsIPv6(ctx)
		return errors.Join(errChoice, errMaxPods, errSupport)
	}

	configured, err := cfg.ServiceRanges()
	if err != nil {
		return err
	}

	stored, err := nodeconfig.LoadServiceRange(in)
	if err != nil {
		return err
	}
	if configured.IPv6.IsValid() || stored.IPv6.IsValid() {
		return fmt.Errorf("the node has IPv6 Services, so its pods need an IPv6 subnet too, as in %s,fd00:77::/64", in.Subnet)
	}
	return nil
}
