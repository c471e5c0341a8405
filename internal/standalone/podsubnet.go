package standalone

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// settleSubnets moves an existing instance to other subnets if that is necessary and possible.
// choice has the configured IPv4 subnet, and ipv6 is the other.
func settleSubnets(ctx context.Context, cfg nodeconfig.Config, in *instance.Instance, choice podnet.Choice, ipv6 netip.Prefix) (*instance.Instance, error) {
	var err error
	if choice.Routes, err = podnet.UsedSubnets(in.Bridge()); err != nil {
		return in, err
	}
	if choice.Running, err = runtimehost.New(nodeconfig.RuntimeHost(in, cfg.Log, nil)).HasProcesses(); err != nil {
		return in, err
	}
	choice.Current = in.Subnet
	subnet, err := choice.Choose()
	if err != nil {
		return in, fmt.Errorf("choose a subnet for the pods: %w", err)
	}
	if err := cfg.Kubelet.CheckMaxPods(subnet); err != nil {
		return in, err
	}
	if subnet != in.Subnet {
		cfg.Log.Warn("pod subnet changed", "from", in.Subnet, "to", subnet)
		if in, err = in.Move(subnet); err != nil {
			return in, err
		}
	}
	choice.Configured, choice.Current = ipv6, in.SubnetIPv6
	if cfg.PodCIDR == "" {
		choice.Configured = in.SubnetIPv6
	}
	if err := checkIPv6Subnet(ctx, cfg, in, choice); err != nil {
		return in, fmt.Errorf("podCIDR: %w", err)
	}
	if choice.Configured == in.SubnetIPv6 {
		return in, nil
	}
	if !choice.Configured.IsValid() {
		note, err := runtimehost.New(nodeconfig.RuntimeHost(in, cfg.Log, nil)).RemoveIPv6(ctx)
		if err != nil {
			return in, err
		}
		if note != "" {
			cfg.Progress(note)
		}
	}
	return in.MoveIPv6(choice.Configured)
}

// checkIPv6Subnet returns an error if the instance cannot start with the configured IPv6 subnet,
// which may be none.
func checkIPv6Subnet(ctx context.Context, cfg nodeconfig.Config, in *instance.Instance, choice podnet.Choice) error {
	if choice.Running && choice.Configured != choice.Current {
		return errors.New("the IPv6 subnet cannot change while pods run: stop them first (holdfast down)")
	}
	if choice.Configured.IsValid() {
		_, err := choice.Choose()
		return errors.Join(err, cfg.Kubelet.CheckMaxPods(choice.Configured), podnet.SupportsIPv6(ctx))
	}
	configured, errConfigured := cfg.ServiceRanges()
	stored, errStored := nodeconfig.LoadServiceRange(in)
	if configured.IPv6.IsValid() || stored.IPv6.IsValid() {
		return fmt.Errorf("the node has IPv6 Services, so its pods need an IPv6 subnet too, as in %s,fd00:77::/64", in.Subnet)
	}
	return errors.Join(errConfigured, errStored)
}
