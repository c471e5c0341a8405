package network

import (
	"context"
	"net"
	"net/netip"
	"time"
)

// lookupTimeout bounds LookupLocal, whose caller falls back to the host's resolvers.
const lookupTimeout = 5 * time.Second

// LookupLocal returns the addresses of a Service or of a name in the DNS settings, as a pod in the
// namespace would resolve it. It returns none for any other name, and if s is nil.
func (s *Services) LookupLocal(ctx context.Context, namespace, host string) []netip.Addr {
	if s == nil {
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
	for _, name := range s.cfg.Node.DNS.LocalNames(namespace, host) {
		if addresses, err := resolver.LookupNetIP(ctx, "ip", name); err == nil {
			return addresses
		}
	}
	return nil
}
