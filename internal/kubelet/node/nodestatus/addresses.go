package nodestatus

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	netutils "k8s.io/utils/net"
)

// ProvidedAnnotation passes the addresses of --node-ip to the cloud controller.
const ProvidedAnnotation = "alpha.kubernetes.io/provided-node-ip"

// addressTTL is how long an address that was found through DNS or the default route is cached.
const addressTTL = time.Minute

// AddressConfig contains the settings that determine a node's addresses.
type AddressConfig struct {
	Node     string // the node's name, which is looked up in DNS
	Hostname string // reported as Hostname; used like IPs if it is an IP address
	// IPs contains at most one address per family, primary first. An unspecified address (0.0.0.0 or
	// ::) selects the preferred family.
	IPs []netip.Addr
	// ExternalCloud leaves the addresses to the cloud controller: existing ones are left unchanged.
	ExternalCloud bool
}

// ParseIPs parses --node-ip: one address, or a dual-stack pair "a,b". As upstream, invalid entries
// are skipped; they are returned as ignored.
func ParseIPs(text string) (ips []netip.Addr, ignored []string, err error) {
	if text == "" {
		return nil, nil, nil
	}
	for field := range strings.SplitSeq(text, ",") {
		field = strings.TrimSpace(field)
		if addr, ok := netip.AddrFromSlice(netutils.ParseIPSloppy(field)); ok {
			ips = append(ips, addr.Unmap())
		} else {
			ignored = append(ignored, field)
		}
	}
	dualStack := len(ips) == 2 && ips[0].Is4() != ips[1].Is4() && !slices.ContainsFunc(ips, netip.Addr.IsUnspecified)
	if len(ips) > 1 && !dualStack {
		return nil, ignored, fmt.Errorf("--node-ip %q: specify a single IP, or a dual-stack pair of specific addresses", text)
	}
	return ips, ignored, nil
}

// An AddressFinder determines a node's addresses from the host's interfaces, DNS and routes,
// following the upstream kubelet's rules for --node-ip, --hostname-override and --cloud-provider.
// It is safe for concurrent use.
type AddressFinder struct {
	cfg      AddressConfig
	host     host
	fixed    bool // report cfg.IPs without inspecting the host
	external func() ([]netip.Addr, error)

	mu      sync.Mutex // guards the fields below
	found   netip.Addr // cached result of discover
	foundAt time.Time
}

// host queries the host's network. Its calls may be slow.
type host struct {
	local  func() ([]netip.Addr, error) // addresses of interfaces
	lookup func(ctx context.Context, name string) ([]netip.Addr, error)
	route  func(preferred net.IP) (net.IP, error) // address of the interface with the default route
}

// NewAddressFinder returns an AddressFinder for this host. It performs no I/O.
func NewAddressFinder(cfg AddressConfig) *AddressFinder {
	return &AddressFinder{cfg: cfg, host: host{
		local: interfaces,
		lookup: func(ctx context.Context, name string) ([]netip.Addr, error) {
			return net.DefaultResolver.LookupNetIP(ctx, "ip", name)
		},
		route: utilnet.ResolveBindAddress,
	}}
}

// FixedAddresses returns an AddressFinder that always reports ips, primary first. If external
// is not nil, its current result precedes them as ExternalIPs.
func FixedAddresses(hostname string, external func() ([]netip.Addr, error), ips ...netip.Addr) *AddressFinder {
	return &AddressFinder{cfg: AddressConfig{Hostname: hostname, IPs: ips}, fixed: true, external: external}
}

// Provided returns the value of ProvidedAnnotation, or "" if the node should not have it.
func (f *AddressFinder) Provided() string {
	if !f.cfg.ExternalCloud || !f.hasSpecificIP() {
		return ""
	}
	texts := make([]string, len(f.cfg.IPs))
	for i, ip := range f.cfg.IPs {
		texts[i] = ip.String()
	}
	return strings.Join(texts, ",")
}

// hasSpecificIP reports whether the configuration names an address, rather than nothing or only a family.
func (f *AddressFinder) hasSpecificIP() bool {
	return len(f.cfg.IPs) > 0 && !f.cfg.IPs[0].IsUnspecified()
}

// Find returns the addresses to report, given those that the Node currently has. InternalIPs come
// after any ExternalIPs, starting with the primary, then Hostname. It waits for DNS as long as the resolver does.
func (f *AddressFinder) Find(ctx context.Context, have []v1.NodeAddress) ([]v1.NodeAddress, error) {
	if f.fixed {
		return f.fixedNodeAddresses()
	}
	if f.hasSpecificIP() {
		if err := f.check(f.cfg.IPs); err != nil {
			return nil, err
		}
	}
	if f.cfg.ExternalCloud {
		if len(have) > 0 {
			return have, nil
		}
		if len(f.cfg.IPs) == 0 {
			return f.nodeAddresses(), nil
		}
	}

	if f.hasSpecificIP() {
		return f.nodeAddresses(f.cfg.IPs...), nil
	}
	if ip, err := netip.ParseAddr(f.cfg.Hostname); err == nil {
		return f.nodeAddresses(ip), nil
	}

	ip, err := f.discover(ctx)
	if err != nil {
		return nil, err
	}
	return f.nodeAddresses(ip), nil
}

func (f *AddressFinder) fixedNodeAddresses() (all []v1.NodeAddress, err error) {
	var external []netip.Addr
	if f.external != nil {
		external, err = f.external()
		if err != nil {
			return nil, err
		}
	}
	for _, ip := range external {
		all = append(all, v1.NodeAddress{Type: v1.NodeExternalIP, Address: ip.String()})
	}
	return append(all, f.nodeAddresses(f.cfg.IPs...)...), nil
}

// nodeAddresses returns ips as InternalIPs, followed by the Hostname.
func (f *AddressFinder) nodeAddresses(ips ...netip.Addr) []v1.NodeAddress {
	var all []v1.NodeAddress
	for _, ip := range ips {
		all = append(all, v1.NodeAddress{Type: v1.NodeInternalIP, Address: ip.String()})
	}
	return append(all, v1.NodeAddress{Type: v1.NodeHostName, Address: f.cfg.Hostname})
}

// check rejects addresses at which the host is not reachable.
func (f *AddressFinder) check(ips []netip.Addr) error {
	local, err := f.host.local()
	if err != nil {
		return fmt.Errorf("list host addresses: %w", err)
	}
	for _, ip := range ips {
		if err := checkUsable(ip, local); err != nil {
			return fmt.Errorf("failed to validate nodeIP: %w: set --node-ip to an address of one of the host's interfaces", err)
		}
	}
	return nil
}

// checkUsable returns an error unless ip can be the node's address. local lists the host's addresses.
func checkUsable(ip netip.Addr, local []netip.Addr) error {
	switch {
	case ip.IsLoopback():
		return errors.New("nodeIP can't be loopback address")
	case ip.IsMulticast():
		return errors.New("nodeIP can't be a multicast address")
	case ip.IsLinkLocalUnicast():
		return errors.New("nodeIP can't be a link-local unicast address")
	case ip.IsUnspecified():
		return errors.New("nodeIP can't be an all zeros address")
	case !slices.Contains(local, ip):
		return fmt.Errorf("node IP: %q not found in the host's network interfaces", ip)
	}
	return nil
}

// discover finds an address by the node's name, or else by the default route. The result is cached
// for addressTTL, and for longer while discovery fails.
func (f *AddressFinder) discover(ctx context.Context) (netip.Addr, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.found.IsValid() && time.Since(f.foundAt) < addressTTL {
		return f.found, nil
	}
	ip, err := f.discoverUncached(ctx)
	if err != nil {
		if f.found.IsValid() {
			return f.found, nil
		}
		return netip.Addr{}, fmt.Errorf("can't get ip address of node %s: %w: set --node-ip", f.cfg.Node, err)
	}
	f.found = ip
	f.foundAt = time.Now()
	return ip, nil
}

func (f *AddressFinder) discoverUncached(ctx context.Context) (netip.Addr, error) {
	preferV6 := len(f.cfg.IPs) > 0 && f.cfg.IPs[0].Is6()
	local, err := f.host.local()
	if err != nil {
		return netip.Addr{}, fmt.Errorf("list host addresses: %w", err)
	}

	resolved, _ := f.host.lookup(ctx, f.cfg.Node) // node names often do not resolve
	var otherFamily netip.Addr                    // the first usable address that is not of the preferred family
	for _, ip := range resolved {
		ip = ip.Unmap()
		if checkUsable(ip, local) != nil {
			continue
		}
		if ip.Is6() == preferV6 {
			return ip, nil
		}
		if !otherFamily.IsValid() {
			otherFamily = ip
		}
	}

	if otherFamily.IsValid() {
		return otherFamily, nil
	}
	var preferred net.IP
	if preferV6 {
		preferred = net.IPv6zero
	}

	routed, err := f.host.route(preferred)
	if err != nil {
		return netip.Addr{}, err
	}
	ip, ok := netip.AddrFromSlice(routed)
	if !ok {
		return netip.Addr{}, fmt.Errorf("the default route has the invalid address %v", routed)
	}
	return ip.Unmap(), nil
}

// interfaces returns the addresses of the host's interfaces.
func interfaces() ([]netip.Addr, error) {
	networks, err := net.InterfaceAddrs()
	if err != nil {
		return nil, err
	}
	var all []netip.Addr
	for _, network := range networks {
		if prefix, err := netip.ParsePrefix(network.String()); err == nil {
			all = append(all, prefix.Addr().Unmap())
		}
	}
	return all, nil
}
