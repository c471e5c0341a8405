package serviceproxy

import (
	"net/netip"
	"strings"

	v1 "k8s.io/api/core/v1"
	netutils "k8s.io/utils/net"

	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
)

// isHostBalanced reports whether the host acts as a Service's load balancer.
func (c Config) isHostBalanced(service *v1.Service) bool {
	return !c.NoLoadBalancer && loadbalancer.IsDefault(service)
}

// A pin restricts a LoadBalancer to the addresses that it requests.
type pin struct {
	// set is false if the LoadBalancer is served on all addresses of the host.
	set bool
	// addresses are the requested addresses of the proxy's family. Without any, that family is not served.
	addresses []netip.Addr
	// unusable are the requested entries that are not a unicast address in any of the Service's families.
	unusable []string
}

func (n Network) pin(service *v1.Service) pin {
	if loadbalancer.RequestedAddresses(service) == "" {
		return pin{}
	}
	p := pin{set: true}
	for text := range strings.SplitSeq(loadbalancer.RequestedAddresses(service), ",") {
		text = strings.TrimSpace(text)
		addr := toAddr(netutils.ParseIPSloppy(text))
		switch {
		case !addr.IsGlobalUnicast():
			p.unusable = append(p.unusable, text)
		case addr.Is6() == n.isIPv6():
			p.addresses = append(p.addresses, addr)
		case len(service.Spec.IPFamilies) < 2:
			p.unusable = append(p.unusable, text)
		}
	}
	return p
}

// clients are the clients that a load balancer admits in one IP family. The zero value admits all.
type clients struct {
	restricted bool
	// ranges may be empty although restricted is set, for example if all are of the other family.
	ranges []netip.Prefix
}

// sourceRanges returns a Service's source ranges as written. As upstream, the field takes
// precedence over the annotation.
func sourceRanges(service *v1.Service) []string {
	if ranges := service.Spec.LoadBalancerSourceRanges; len(ranges) > 0 {
		return ranges
	}
	if text := strings.TrimSpace(service.Annotations[v1.AnnotationLoadBalancerSourceRangesKey]); text != "" {
		return strings.Split(text, ",")
	}
	return nil
}

// clients parses the source ranges of a Service. It accepts every form that the API has ever stored: padded,
// with host bits or leading zeros, and IPv4 mapped into IPv6. A range that it cannot parse admits no client.
func (n Network) clients(service *v1.Service) clients {
	written := sourceRanges(service)
	c := clients{restricted: len(written) > 0}
	seen := map[netip.Prefix]bool{}
	for _, text := range written {
		_, network, err := netutils.ParseCIDRSloppy(strings.TrimSpace(text))
		if err != nil {
			continue
		}
		addr := toAddr(network.IP)
		ones, size := network.Mask.Size()
		mappingBits := size - addr.BitLen() // 96 for IPv4 mapped into IPv6, otherwise 0
		r := netip.PrefixFrom(addr, ones-mappingBits)
		switch {
		case addr.Is6() != n.isIPv6() || seen[r]:
			// The range is of the other family, or a duplicate.
		case r.Bits() == 0:
			return clients{} // The range admits every client.
		default:
			seen[r] = true
			c.ranges = append(c.ranges, r)
		}
	}
	return c
}
