package network

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/network/serviceproxy"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// settleServiceRange gives a new instance its Service range, and checks the configuration against
// the range of an existing instance. The registry must be locked.
func settleServiceRange(ctx context.Context, cfg nodeconfig.Config, in *instance.Instance, others []*instance.Instance) error {
	current, next, err := chooseServiceRange(ctx, cfg, in, others)
	if err != nil || next == current {
		return err
	}
	return nodeconfig.SaveServiceRange(in, next)
}

// chooseServiceRange returns the instance's stored range and the range to use, and changes nothing.
func chooseServiceRange(ctx context.Context, cfg nodeconfig.Config, in *instance.Instance, others []*instance.Instance) (current, next nodeconfig.CIDRs, err error) {
	configured, err := cfg.ServiceRanges()
	if err != nil {
		return current, next, err
	}

	current, err = nodeconfig.LoadServiceRange(in)
	if err != nil {
		return current, next, err
	}

	isChanged := configured.IPv4.IsValid() && configured != current
	if current.IPv6.IsValid() && isChanged && nodeconfig.HasStore(in) {
		return current, next, errRangeChanged(configured, current)
	}

	next = configured
	if !configured.IPv4.IsValid() {
		// Without the setting, the stored IPv6 range is retained.
		next.IPv6 = current.IPv6
	}
	next.IPv4, err = chooseIPv4Range(ctx, cfg, in, others, configured, current)
	if err != nil {
		return current, next, err
	}
	if next.IPv6.Overlaps(in.SubnetIPv6) {
		return current, next, fmt.Errorf("the pod subnet %s overlaps the node's Service range %s: set another podCIDR", in.SubnetIPv6, next.IPv6)
	}

	if next.IPv6 != current.IPv6 && cfg.ContainerRuntimeEndpoint == "" {
		used, err := podnet.UsedSubnets(in.Bridge())
		if err != nil {
			return current, next, err
		}
		if u := serviceproxy.Overlap(next.IPv6, append(used, claimedRanges(others)...)); u != nil {
			return current, next, fmt.Errorf("serviceCIDR %s overlaps %s of %s: choose another", next.IPv6, u.Prefix, u.By)
		}
	}
	return current, next, nil
}

func errRangeChanged(configured, current nodeconfig.CIDRs) error {
	return fmt.Errorf("serviceCIDR is %s, but the node's Services have addresses from %s: remove the setting, or uninstall the node to change its range", configured, current)
}

// chooseIPv4Range returns the IPv4 Service range to use. setting is from the configuration, and stored is the
// instance's range so far. The range cannot change once the node has a store, whose Services have addresses
// from it.
func chooseIPv4Range(ctx context.Context, cfg nodeconfig.Config, in *instance.Instance, others []*instance.Instance, setting, stored nodeconfig.CIDRs) (netip.Prefix, error) {
	configured := setting.IPv4
	current := stored.IPv4
	agreesWithCurrent := !configured.IsValid() || configured == current
	switch {
	case current.IsValid() && agreesWithCurrent:
		if current.Overlaps(in.Subnet) {
			return current, fmt.Errorf("the pod subnet %s overlaps the node's Service range %s: set another podCIDR", in.Subnet, current)
		}
		return current, nil
	case nodeconfig.HasStore(in):
		return current, errRangeChanged(setting, stored)
	}

	used := []podnet.Used{{Prefix: in.Subnet, By: "this node's pods"}}
	// With an external runtime the node does not route the range, so the host's networks do not matter.
	if cfg.ContainerRuntimeEndpoint == "" {
		onHost, err := serviceproxy.UsedRanges(ctx, in.Bridge())
		if err != nil {
			return current, fmt.Errorf("choose a Service range: %w", err)
		}
		used = slices.Concat(used, onHost, claimedRanges(others))
	} else if !configured.IsValid() {
		configured = netip.MustParsePrefix(wellknown.DefaultServiceCIDR)
	}

	if !configured.IsValid() {
		return serviceproxy.FreeRange(used)
	}
	if u := serviceproxy.Overlap(configured, used); u != nil {
		return current, fmt.Errorf("serviceCIDR %s overlaps %s of %s: choose another", configured, u.Prefix, u.By)
	}
	return configured, nil
}

// claimedRanges returns the subnets and Service ranges of other instances, which may be down.
func claimedRanges(others []*instance.Instance) []podnet.Used {
	var used []podnet.Used
	for _, other := range others {
		by := "the node in " + other.Root
		ranges, _ := nodeconfig.LoadServiceRange(other) // a damaged file claims nothing
		for _, p := range []netip.Prefix{other.Subnet, other.SubnetIPv6, ranges.IPv4, ranges.IPv6} {
			if p.IsValid() {
				used = append(used, podnet.Used{Prefix: p, By: by})
			}
		}
	}
	return used
}
