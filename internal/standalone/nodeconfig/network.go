package nodeconfig

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/localapi"
)

// validateExternalAccess checks BindAddress and APINames.
func (c Config) validateExternalAccess() []error {
	var errs []error
	for _, text := range c.BindAddress {
		ip, err := netip.ParseAddr(text)
		if err != nil || ip.Zone() != "" || ip.IsMulticast() {
			errs = append(errs, fmt.Errorf("bindAddress %q: want an IP address of this host, 0.0.0.0 for all IPv4 addresses, or :: for all", text))
		}
	}
	for _, name := range c.APINames {
		_, err := netip.ParseAddr(name)
		if err != nil && len(validation.IsDNS1123Subdomain(name)) > 0 && len(validation.IsWildcardDNS1123Subdomain(name)) > 0 {
			errs = append(errs, fmt.Errorf("apiNames %q: want a host name in lower case, such as edge.example.com or *.example.com, or an IP address", name))
		}
	}
	return errs
}

// BindAddresses returns the addresses, other than 127.0.0.1, on which the API listens. If one of
// them is a wildcard, it is returned alone as the second result.
func (c Config) BindAddresses() (addresses []netip.Addr, wildcard netip.Addr) {
	for _, text := range c.BindAddress {
		ip, err := netip.ParseAddr(text)
		switch {
		case err != nil: // rejected by validate
		case ip.IsUnspecified():
			if !wildcard.IsValid() || ip.Is6() {
				wildcard = ip // :: covers IPv4 too
			}
		case ip.Unmap() != netip.AddrFrom4([4]byte{127, 0, 0, 1}) && !slices.Contains(addresses, ip.Unmap()):
			addresses = append(addresses, ip.Unmap())
		}
	}
	if wildcard.IsValid() {
		addresses = nil
	}
	return addresses, wildcard
}

// PodSubnet parses PodCIDR. It returns the zero Prefix if PodCIDR is unset.
func (c Config) PodSubnet() (netip.Prefix, error) {
	if c.PodCIDR == "" {
		return netip.Prefix{}, nil
	}
	if c.ContainerRuntimeEndpoint != "" {
		return netip.Prefix{}, errors.New("podCIDR cannot be used with containerRuntimeEndpoint: that runtime's network configuration assigns pod addresses")
	}
	p, err := netip.ParsePrefix(c.PodCIDR)
	if err != nil {
		return netip.Prefix{}, fmt.Errorf("podCIDR %q: not a subnet, such as 10.77.0.0/24", c.PodCIDR)
	}
	err = podnet.CheckSubnet(p)
	services, _ := netip.ParsePrefix(cmp.Or(c.ServiceCIDR, localapi.DefaultServiceCIDR)) // ServiceRange reports an error
	if err == nil && p.Overlaps(services) {
		err = fmt.Errorf("it overlaps %s, the Service range", services)
	}
	if err != nil {
		return netip.Prefix{}, fmt.Errorf("podCIDR %q: %w", c.PodCIDR, err)
	}
	return p, nil
}
