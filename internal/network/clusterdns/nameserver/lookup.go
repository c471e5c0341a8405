package nameserver

import (
	"context"
	"net/netip"
	"os"

	"github.com/miekg/dns"
)

// Lookup returns the addresses that a server with cfg would give for an absolute name, IPv4 first. It reads the zone
// file itself, so the caller need not trust whatever answers on the server's port. cfg.Revision is not used.
func Lookup(ctx context.Context, cfg Config, name string) ([]netip.Addr, error) {
	dir, err := os.OpenRoot(cfg.Dir)
	if err != nil {
		return nil, err
	}
	defer dir.Close() //nolint:errcheck // it was only read

	r := newResolver(cfg, dir)
	var addresses []netip.Addr
	for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA} {
		e := &exchange{network: "udp", query: new(dns.Msg).SetQuestion(name, qtype), response: new(dns.Msg)}
		r.resolve(e)
		r.finish(ctx, e)
		for _, answer := range e.response.Answer {
			switch answer := answer.(type) {
			case *dns.A:
				addresses = append(addresses, netip.AddrFrom4([4]byte(answer.A.To4())))
			case *dns.AAAA:
				addresses = append(addresses, netip.AddrFrom16([16]byte(answer.AAAA.To16())))
			}
		}
	}
	return addresses, nil
}
