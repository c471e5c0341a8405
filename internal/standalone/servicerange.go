package standalone

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/localapi"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/standalone/serviceproxy"
)

// settleServiceRange gives a new instance its Service range, and checks the configuration against
// the range of an existing one. The registry must be locked.
func settleServiceRange(ctx context.Context, cfg nodeconfig.Config, in *instance.Instance, others []*instance.Instance) error {
	configured, err := cfg.ServiceRange()
	if err != nil {
		return err
	}
	current, err := nodeconfig.LoadServiceRange(in)
	if err != nil {
		return err
	}
	switch {
	case current.IsValid() && (!configured.IsValid() || configured == current):
		if current.Overlaps(in.Subnet) {
			return fmt.Errorf("the pod subnet %s overlaps the node's Service range %s: set another podCIDR", in.Subnet, current)
		}
		return nil
	case nodeconfig.HasStore(in):
		return fmt.Errorf("serviceCIDR is %s, but the node's Services have addresses from %s: remove the setting, or uninstall the node to change its range", configured, current)
	}
	used := []podnet.Used{{Prefix: in.Subnet, By: "this node's pods"}}
	if cfg.ContainerRuntimeEndpoint == "" { // otherwise the range is not routed
		onHost, err := serviceproxy.UsedRanges(ctx, in.Bridge())
		if err != nil {
			return fmt.Errorf("choose a Service range: %w", err)
		}
		used = append(append(used, onHost...), claimedRanges(others)...)
	} else if !configured.IsValid() {
		configured = netip.MustParsePrefix(localapi.DefaultServiceCIDR)
	}
	if !configured.IsValid() {
		if configured, err = serviceproxy.FreeRange(used); err != nil {
			return err
		}
	} else if u := serviceproxy.Overlap(configured, used); u != nil {
		return fmt.Errorf("serviceCIDR %s overlaps %s of %s: choose another", configured, u.Prefix, u.By)
	}
	return nodeconfig.SaveServiceRange(in, configured)
}

// claimedRanges returns the subnets and Service ranges of other instances, which may be down.
func claimedRanges(others []*instance.Instance) []podnet.Used {
	var used []podnet.Used
	for _, other := range others {
		by := "the node in " + other.Root
		used = append(used, podnet.Used{Prefix: other.Subnet, By: by})
		if r, err := nodeconfig.LoadServiceRange(other); err == nil && r.IsValid() {
			used = append(used, podnet.Used{Prefix: r, By: by})
		}
	}
	return used
}
