package network

import (
	"context"
	"net"
	"net/netip"
	"time"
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
	server := net.JoinHostPort(s.cfg.Instance.Gateway().String(), "53")
	resolver := net.Resolver{
		PreferGo: true,
		Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, network, server)
		},
	}
	addresses, err := resolver.LookupNetIP(ctx, "ip", name)
	if err != nil {
		return nil
	}
	return addresses
}
