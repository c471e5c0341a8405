package serviceproxy

import (
	"context"
	"errors"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
)

// ErrNoRange is returned by FreeRange when every candidate is in use.
var ErrNoRange = errors.New("every candidate for the Service range is in use on this host: set serviceCIDR to a free range")

// FreeRange returns the first candidate that overlaps none of used.
func FreeRange(used []podnet.Used) (netip.Prefix, error) {
	for candidate := range candidateRanges() {
		if Overlap(candidate, used) == nil {
			return candidate, nil
		}
	}
	return netip.Prefix{}, ErrNoRange
}

// candidateRanges yields the possible Service ranges. The first is the range that manifests with a
// fixed cluster IP usually assume. No candidate overlaps one of podnet's candidates for the pods.
func candidateRanges() iter.Seq[netip.Prefix] {
	return func(yield func(netip.Prefix) bool) {
		if !yield(netip.MustParsePrefix("10.96.0.0/16")) {
			return
		}
		for _, high := range [][2]byte{{10, 78}, {10, 79}, {10, 178}, {10, 179}, {172, 29}, {198, 19}} {
			for third := 0; third < 256; third += 16 {
				if !yield(netip.PrefixFrom(netip.AddrFrom4([4]byte{high[0], high[1], byte(third), 0}), 20)) {
					return
				}
			}
		}
	}
}

// Overlap returns the first network in used that overlaps r, or nil.
func Overlap(r netip.Prefix, used []podnet.Used) *podnet.Used {
	i := slices.IndexFunc(used, func(u podnet.Used) bool { return u.Prefix.Overlaps(r) })
	if i < 0 {
		return nil
	}
	return &used[i]
}

// UsedRanges returns the networks that the host routes, except through bridge, and
// the cluster IPs of another cluster's kube-proxy.
func UsedRanges(ctx context.Context, bridge string) ([]podnet.Used, error) {
	nat, err := iptables.List(ctx, "nat")
	if err != nil {
		return nil, err
	}
	return usedRanges(nat, bridge)
}

func usedRanges(nat iptables.Table, bridge string) ([]podnet.Used, error) {
	used, err := podnet.UsedSubnets(bridge)
	return append(used, foreignClusterIPs(nat)...), err
}

// foreignClusterIPs finds a cluster by its rules, since its range has no route.
func foreignClusterIPs(nat iptables.Table) []podnet.Used {
	var used []podnet.Used
	for _, rule := range nat.Rules {
		if rule.Chain != "KUBE-SERVICES" || !strings.HasPrefix(rule.Value("-j"), "KUBE-SVC-") {
			continue
		}
		if destination, err := netip.ParsePrefix(rule.Value("-d")); err == nil {
			used = append(used, podnet.Used{Prefix: destination, By: "another cluster's kube-proxy"})
		}
	}
	return used
}
