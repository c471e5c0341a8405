package standalone

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// CheckRestart returns the errors with which an agent for cfg, which must be complete, would fail to
// replace the running one, whose saved configuration is last. It changes nothing, so it cannot find
// every error of a start.
func CheckRestart(ctx context.Context, in *instance.Instance, last, cfg nodeconfig.Config) error {
	if last.APIPort == nil || last.KubeletPort == nil {
		return nil // the first start is still in progress
	}
	if cfg.ContainerRuntimeEndpoint != last.ContainerRuntimeEndpoint {
		return fmt.Errorf(`containerRuntimeEndpoint changes from %q to %q, and the pods would remain on the old runtime: repeat the setting, or run "holdfast down" first`,
			last.ContainerRuntimeEndpoint, cfg.ContainerRuntimeEndpoint)
	}
	return errors.Join(checkNewPorts(ctx, last, cfg), checkRanges(ctx, *in, cfg))
}

// checkNewPorts listens briefly on the ports that the running agent does not hold.
func checkNewPorts(ctx context.Context, last, cfg nodeconfig.Config) error {
	var errs []error
	check := func(flag string, address netip.Addr, port int) {
		if port == 0 || port == *last.APIPort || port == *last.KubeletPort {
			return
		}
		l, err := listen(ctx, address, port)
		if err == nil {
			err = l.Close()
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%w (choose another port with %s, 0 for any)", err, flag))
		}
	}
	loopback := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	addresses, wildcard := cfg.BindAddresses()
	if wildcard.IsValid() {
		addresses = append(addresses, wildcard)
	} else {
		addresses = append(addresses, loopback)
	}
	for _, address := range addresses {
		check("--api-port", address, *cfg.APIPort)
	}
	check("--kubelet-port", loopback, *cfg.KubeletPort)
	return errors.Join(errs...)
}

// checkRanges chooses the pod subnets and the Service range as openInstance does, for a copy of the
// instance.
func checkRanges(ctx context.Context, in instance.Instance, cfg nodeconfig.Config) error {
	others, err := instance.DefaultRegistry.Others(in.Root)
	if err != nil {
		return err
	}
	if cfg.ContainerRuntimeEndpoint == "" {
		subnets, err := cfg.PodSubnets()
		if err == nil {
			subnets, err = chooseSubnets(ctx, cfg, &in, podnet.Choice{Configured: subnets.IPv4, Claims: claimedRanges(others)}, subnets.IPv6)
		}
		if err != nil {
			return err
		}
		in.Subnet, in.SubnetIPv6 = subnets.IPv4, subnets.IPv6
	}
	_, _, err = chooseServiceRange(ctx, cfg, &in, others)
	return err
}
