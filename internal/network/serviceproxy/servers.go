package serviceproxy

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

const (
	// lookupTimeout bounds the time for which a resolver that does not respond delays a sync.
	lookupTimeout = 2 * time.Second
	// lookupLifetime is how long the addresses of a name are used. A failed lookup is repeated with the next socket scan.
	lookupLifetime = time.Minute
)

// A lookup is what is known of the name of a server.
type lookup struct {
	// addresses are the last that the name has had.
	addresses []netip.Addr
	expires   time.Time
}

// resolveServers looks up the names of the node's servers, but only of those whose port a limited namespace requests.
func (s *syncer) resolveServers(ctx context.Context) {
	due := map[string]*lookup{}
	for _, server := range s.cfg.Servers {
		_, errAddress := netip.ParseAddr(server.Host)
		if last := s.lookups[server.Host]; errAddress != nil && !time.Now().Before(last.expires) && s.isRequested(server) {
			due[server.Host] = &last
		}
	}
	if len(due) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for name, l := range due {
		wg.Go(func() {
			l.expires = time.Now().Add(socketScanInterval / 2)
			if addresses := s.cfg.Resolve(ctx, name); len(addresses) > 0 {
				*l = lookup{addresses, time.Now().Add(lookupLifetime)}
			}
		})
	}
	wg.Wait()
	for name, l := range due {
		s.lookups[name] = *l
	}
}

// isRequested reports whether a Service in a limited namespace has a server's port number.
func (s *syncer) isRequested(server nodeconfig.Server) bool {
	return slices.ContainsFunc(s.sorted, func(port *servicePort) bool {
		hasNumber := func(e exposure) bool { return e.protocol == server.Protocol && e.port == server.Port }
		if !slices.ContainsFunc(port.exposures, hasNumber) {
			return false
		}
		_, isLimited := s.cfg.listOf(port.service.Namespace)
		return isLimited
	})
}

// serversAt returns a setting whose server a frontend would replace on loopback, and one whose server it would replace
// at another address. Each is "" if there is none.
func (s *syncer) serversAt(f frontend) (onLoopback, elsewhere string) {
	for _, server := range s.cfg.Servers {
		if server.Protocol != f.protocol || server.Port != f.port {
			continue
		}
		addresses := s.lookups[server.Host].addresses
		if addr, err := netip.ParseAddr(server.Host); err == nil {
			addresses = []netip.Addr{addr}
		}

		for _, addr := range addresses {
			switch addr = addr.Unmap().WithZone(""); {
			case f.addr.IsValid() && f.addr != addr, addr.Is6() != s.cfg.Network.isIPv6():
			case addr == netip.IPv6Loopback(), addr == netip.IPv6Unspecified(): // No Service is served on ::1.
			case addr.IsLoopback(), addr.IsUnspecified(): // A connection to 0.0.0.0 goes to 127.0.0.1.
				onLoopback = server.Setting
			case f.addr == addr, slices.Contains(s.host.addresses, addr):
				elsewhere = server.Setting
			}
		}
	}
	return onLoopback, elsewhere
}
