package network

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/holdfast-dev/holdfast/internal/network/clusterdns/nameserver"
)

// lookupTimeout bounds LookupLocal, whose caller falls back to the host's resolvers.
const lookupTimeout = 5 * time.Second

// LookupLocal returns the addresses of a name in the DNS settings, or of a Service's name that ends in .svc or
// in the cluster domain. It returns none for any other name, and if s is nil.
func (s *Services) LookupLocal(ctx context.Context, host string) []netip.Addr {
	if s == nil {
		return nil
	}
	name := s.cfg.Node.DNS.LocalName(host)
	if name == "" {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	in := s.cfg.Instance
	addresses, err := nameserver.Lookup(ctx, nameserver.Config{
		Dir:          in.DNSDir(),
		Address:      netip.AddrPortFrom(in.Gateway(), 0),
		PodSubnet:    in.Subnet,
		ServiceRange: s.cfg.ServiceRange.IPv4,
		ResolvConf:   cmp.Or(s.cfg.Node.Kubelet.ResolvConf, hostResolvConf),
		Log:          s.cfg.Log,
	}, name)
	if err != nil {
		s.cfg.Log.Debug("cannot resolve a local name", "name", name, "err", err)
	}
	return addresses
}

// resolve returns the addresses that any of the node's clients may get for a name: some use only the host's resolvers.
func (s *Services) resolve(ctx context.Context, host string) []netip.Addr {
	local := s.LookupLocal(ctx, host)
	addresses, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		s.cfg.Log.Debug("cannot resolve the name of a server", "name", host, "err", err)
	}
	return append(local, addresses...)
}
