package serviceproxy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/hostfirewall"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/latechain"
)

// This file has what concerns the owner's firewall. Its rules decide first whether another host may open a connection
// to a Service. If they do not, podnet accepts the connections to pods, and the chains here accept the others.

// lateChains returns the chains that accept connections to endpoints on the host's network and on other hosts. Most
// nodes have no such endpoints, and so no such chains.
func (n Network) lateChains(bindings []binding) []latechain.Chain {
	var input, forward []string
	toHost := fmt.Sprintf("-d %s %s -j ACCEPT", n.gateway(), translated)
	for _, allowed := range n.Allowed {
		input = append(input, toHost)
		forward = append(forward, fmt.Sprintf("-s %s -m addrtype ! --dst-type LOCAL %s --ctorigdst %s -j ACCEPT", allowed, translated, n.ServiceRange))
	}

	for _, b := range bindings {
		for _, e := range b.target.external {
			switch {
			case e.Addr() == n.gateway():
				input = append(input, toHost)
			case !n.PodSubnet.Contains(e.Addr()):
				endpoint := frontend{b.protocol, e.Addr(), e.Port()}
				forward = append(forward, fmt.Sprintf("%s -m addrtype ! --dst-type LOCAL %s -j ACCEPT", endpoint.match(), translated))
			}
		}
	}

	// The names do not have the prefix of the other chains, because their jumps are not among the hooks.
	slices.Sort(forward)
	return []latechain.Chain{
		{Name: instancePrefix + n.ID + "-ADMIT-IN", Parent: "INPUT", Rules: slices.Compact(input)},
		{Name: instancePrefix + n.ID + "-ADMIT-EXT", Parent: "FORWARD", Rules: slices.Compact(forward)},
	}
}

// ensureLateChain writes a chain. It lists the table first, because a jump is placed by its number.
func (n Network) ensureLateChain(ctx context.Context, tables *iptables.Cache, c latechain.Chain) error {
	filter, err := tables.List(ctx, n.family(), "filter")
	if err == nil {
		_, err = c.Ensure(ctx, n.family(), filter)
	}
	return err
}

// applyLateChains writes the late chains that may differ from the desired ones.
func (s *syncer) applyLateChains(ctx context.Context) error {
	for _, c := range s.cfg.Network.lateChains(s.bindings) {
		if slices.Equal(c.Rules, s.late[c.Name]) {
			continue
		}
		if err := s.cfg.Network.ensureLateChain(ctx, &s.tables, c); err != nil {
			return err
		}
		s.late[c.Name] = c.Rules
	}
	return nil
}

// closedProblems returns a problem for each of the owner's rules that closes bindings to all other hosts.
func (s *syncer) closedProblems() []health.Problem {
	closed := map[string][]string{}
	for _, b := range s.bindings {
		if rule := s.inbound.ClosingRule(hostfirewall.Port{Protocol: b.protocol, Number: int(b.port), Endpoints: b.target.external}); rule != "" {
			closed[rule] = append(closed[rule], fmt.Sprintf("port %d/%s of Service %s", b.port, strings.ToUpper(b.protocol), b.target.service))
		}
	}
	return hostfirewall.ClosedProblems(s.cfg.Network.family(), closed)
}
