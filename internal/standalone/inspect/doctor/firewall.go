package doctor

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/hostfirewall"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// Firewall describes the host's firewall rules that block pods and that a node's own rules do not override.
type Firewall struct {
	Blocks []hostfirewall.Block
	// JoinsZone is whether firewalld runs and a node will add its bridge to a zone.
	JoinsZone bool
	Err       error
}

// readFirewall evaluates the firewall for the node's network, or for a typical one before the first
// start.
func readFirewall(ctx context.Context, cfg Config) Firewall {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	in, err := instance.Open(cfg.Root)
	if err != nil {
		in = &instance.Instance{ID: "000000", Subnet: netip.MustParsePrefix("10.77.0.0/24")}
	}
	network := hostfirewall.Network{
		Bridge:  in.Bridge(),
		Subnets: podnet.Net{Subnet: in.Subnet, SubnetIPv6: in.SubnetIPv6}.Subnets(),
		APIPort: cfg.APIPort,
		Uplink:  podnet.Uplink(),
	}
	var f Firewall
	f.Blocks, f.Err = hostfirewall.Check(ctx, network)
	f.JoinsZone = hostfirewall.CanJoinZone(ctx, in.Bridge())
	if f.JoinsZone {
		f.Blocks = slices.DeleteFunc(f.Blocks, func(b hostfirewall.Block) bool { return b.Chain.IsFirewalld() })
	}
	return f
}

func hostFirewall(h Host) Finding {
	const id, why = "host-firewall", "a node's own rules do not override that chain"
	var found []string
	var remedies []shellword.Remedy
	for _, b := range h.Firewall.Blocks {
		found = append(found, b.String())
		remedies = append(remedies, b.Remedy())
	}
	switch {
	case len(found) > 0:
		return Finding{id, Warning, strings.Join(found, "; "), why, shellword.JoinRemedies(remedies, "; ")}
	case h.Firewall.Err != nil:
		return Finding{id, Warning, h.Firewall.Err.Error(), why, "check that the firewall accepts the packets of interfaces named hf-*"}
	case h.Firewall.JoinsZone:
		return Finding{id, Note, "firewalld: a node adds its bridge to the zone " + hostfirewall.Zone, "pods need to reach the host and other hosts", ""}
	}
	return Finding{}
}
