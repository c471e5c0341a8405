package nodeconfig

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
)

// Network contains the settings of the pod network's firewall and of load balancers. None can be set
// with an external runtime.
type Network struct {
	// EnforcePolicies is whether NetworkPolicies have an effect. Default true.
	EnforcePolicies *bool `json:"enforcePolicies,omitempty"`

	// AllowedNetworks are the CIDRs from which other hosts with a route may connect to pods, cluster
	// IPs and the bridge's address. Default: none.
	AllowedNetworks []string `json:"allowedNetworks,omitzero"`

	// LoadBalancer, if false, leaves LoadBalancer Services to another controller. Default true.
	LoadBalancer *bool `json:"loadBalancer,omitempty"`
}

// ServesLoadBalancers returns LoadBalancer or its default.
func (n Network) ServesLoadBalancers() bool { return n.LoadBalancer == nil || *n.LoadBalancer }

// EnforcesPolicies returns EnforcePolicies or its default.
func (n Network) EnforcesPolicies() bool { return n.EnforcePolicies == nil || *n.EnforcePolicies }

// Access returns the parsed AllowedNetworks.
func (n Network) Access() podnet.Access {
	var access podnet.Access
	for _, text := range n.AllowedNetworks {
		if p, err := netip.ParsePrefix(text); err == nil { // validateNetwork reports an error
			access.Allowed = append(access.Allowed, p)
		}
	}
	return access
}

func (c Config) validateNetwork() []error {
	var errs []error
	n := c.Network
	isSet := n.EnforcePolicies != nil || n.AllowedNetworks != nil || n.LoadBalancer != nil
	if c.ContainerRuntimeEndpoint != "" && isSet {
		errs = append(errs, fielderror.Clausef("network", "cannot be used with containerRuntimeEndpoint: that runtime has its own pod network"))
	}
	for i, text := range n.AllowedNetworks {
		p, err := netip.ParsePrefix(text)
		switch {
		case err != nil || p.Addr().Is4In6():
			errs = append(errs, fielderror.Clausef(fmt.Sprintf("network.allowedNetworks[%d]", i), "%q: want a network such as 192.168.1.0/24, or 192.168.1.7/32 for one host", text))
		case p != p.Masked():
			errs = append(errs, fielderror.Clausef(fmt.Sprintf("network.allowedNetworks[%d]", i), "%q: host bits are set: write %s", text, p.Masked()))
		}
	}
	return errs
}

// validateExternalAccess checks BindAddress and APINames.
func (c Config) validateExternalAccess() []error {
	var errs []error
	for _, text := range c.BindAddress {
		ip, err := netip.ParseAddr(text)
		isUnsupported := ip.Zone() != "" || ip.IsMulticast()
		if err != nil || isUnsupported {
			errs = append(errs, fielderror.Clausef("bindAddress", "%q: want an IP address of this host, 0.0.0.0 for all IPv4 addresses, or :: for all", text))
		}
	}
	for _, name := range c.APINames {
		if _, err := netip.ParseAddr(name); err == nil {
			continue
		}
		isHostName := len(validation.IsDNS1123Subdomain(name)) == 0
		isWildcard := len(validation.IsWildcardDNS1123Subdomain(name)) == 0
		if !isHostName && !isWildcard {
			errs = append(errs, fielderror.Clausef("apiNames", "%q: want a host name in lower case, such as edge.example.com or *.example.com, or an IP address", name))
		}
	}
	return errs
}

// BindAddresses returns the addresses, other than 127.0.0.1, on which the API listens. If one of
// them is a wildcard, it is returned alone as the second result.
func (c Config) BindAddresses() (addresses []netip.Addr, wildcard netip.Addr) {
	loopback := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	for _, text := range c.BindAddress {
		ip, err := netip.ParseAddr(text)
		switch {
		case err != nil: // rejected by validate
		case ip.IsUnspecified():
			if !wildcard.IsValid() || ip.Is6() {
				wildcard = ip // :: covers IPv4 too
			}
		case ip.Unmap() != loopback && !slices.Contains(addresses, ip.Unmap()):
			addresses = append(addresses, ip.Unmap())
		}
	}
	if wildcard.IsValid() {
		addresses = nil
	}
	return addresses, wildcard
}

// CIDRs are a network of each IP family. Either may be the zero Prefix.
type CIDRs struct{ IPv4, IPv6 netip.Prefix }

// String returns the form of the configuration file.
func (c CIDRs) String() string {
	if c.IPv6.IsValid() {
		return c.IPv4.String() + "," + c.IPv6.String()
	}
	return c.IPv4.String()
}

// parseCIDRs parses an IPv4 network that an IPv6 network may follow after a comma, as in upstream's
// flags. check validates the IPv4 network, and example is shown in errors.
func parseCIDRs(text, example string, check func(netip.Prefix) error) (CIDRs, error) {
	first, second, dual := strings.Cut(text, ",")
	ipv4, err := netip.ParsePrefix(strings.TrimSpace(first))
	if err != nil {
		return CIDRs{}, fmt.Errorf("not a subnet, such as %s", example)
	}
	if !ipv4.Addr().Is4() {
		return CIDRs{}, fmt.Errorf("not an IPv4 subnet: IPv6 comes second, as in %s,%s", example, ipv4)
	}
	if err := check(ipv4); err != nil {
		return CIDRs{IPv4: ipv4}, err
	}
	if !dual {
		return CIDRs{IPv4: ipv4}, nil
	}

	ipv6, err := netip.ParsePrefix(strings.TrimSpace(second))
	if err != nil || !ipv6.Addr().Is6() {
		return CIDRs{}, fmt.Errorf("%q after the comma is not an IPv6 subnet, such as fd00:77::/112", second)
	}
	if err := podnet.CheckIPv6(ipv6); err != nil {
		return CIDRs{}, fmt.Errorf("%s: %w", ipv6, err)
	}
	return CIDRs{ipv4, ipv6}, nil
}

// PodSubnets parses PodCIDR. It returns the zero value if PodCIDR is unset.
func (c Config) PodSubnets() (CIDRs, error) {
	if c.PodCIDR == "" {
		return CIDRs{}, nil
	}
	if c.ContainerRuntimeEndpoint != "" {
		return CIDRs{}, fielderror.Clausef("podCIDR", "cannot be used with containerRuntimeEndpoint: that runtime's network configuration assigns pod addresses")
	}

	pods, err := parseCIDRs(c.PodCIDR, "10.77.0.0/24", podnet.CheckSubnet)
	if err != nil {
		return CIDRs{}, fielderror.Clausef("podCIDR", "%q: %w", c.PodCIDR, err)
	}

	services, _ := c.ServiceRanges() // validate reports an error
	if c.ServiceCIDR == "" {
		services.IPv4 = netip.MustParsePrefix(wellknown.DefaultServiceCIDR)
	}
	if pods.IPv4.Overlaps(services.IPv4) || pods.IPv6.Overlaps(services.IPv6) {
		return CIDRs{}, fielderror.Clausef("podCIDR", "%q: it overlaps %s, the Service range", c.PodCIDR, services)
	}
	return pods, nil
}
