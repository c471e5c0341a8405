package nameserver

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
)

const (
	// upstreamTimeout is the wait for one resolver. Two attempts fit into the five
	// seconds after which a pod's C library retries.
	upstreamTimeout = 2 * time.Second
	// maxResolvers is the C library's limit.
	maxResolvers = 3
)

// localResolver is the C library's default for a resolv.conf without resolvers.
var localResolver = netip.MustParseAddrPort("127.0.0.1:53")

// A forwarder sends queries to the host's resolvers. The server runs in the host's
// network namespace, so resolvers on loopback addresses work.
type forwarder struct {
	resolvers *cachedFile[[]netip.AddrPort]
	// first is the index of the resolver to query first. It moves past a resolver
	// that does not respond, so that only one query waits for the timeout.
	first atomic.Int32
}

// forward returns the first conclusive response, else the last one, else nil.
func (f *forwarder) forward(ctx context.Context, network string, query *dns.Msg) *dns.Msg {
	resolvers := f.resolvers.get()
	if resolvers == nil {
		resolvers = []netip.AddrPort{localResolver}
	}
	var last *dns.Msg
	first := int(f.first.Load())
	for i := range resolvers {
		index := (first + i) % len(resolvers)
		response, err := roundTrip(ctx, network, resolvers[index], query)
		if err != nil {
			f.first.Store(int32((index + 1) % len(resolvers)))
			continue
		}
		last = response
		if response.Rcode != dns.RcodeServerFailure && response.Rcode != dns.RcodeRefused {
			break
		}
	}
	return last
}

// roundTrip sends a query from a new socket, and so from a random port.
func roundTrip(ctx context.Context, network string, resolver netip.AddrPort, query *dns.Msg) (*dns.Msg, error) {
	deadline := time.Now().Add(upstreamTimeout)
	raw, err := (&net.Dialer{Deadline: deadline}).DialContext(ctx, network, resolver.String())
	if err != nil {
		return nil, err
	}
	defer raw.Close()
	if err := raw.SetDeadline(deadline); err != nil {
		return nil, err
	}
	conn := &dns.Conn{Conn: raw, UDPSize: udpSize}
	if err := conn.WriteMsg(query); err != nil {
		return nil, err
	}
	for {
		response, err := conn.ReadMsg()
		if err != nil {
			return nil, err
		}
		if isResponseTo(response, query) {
			return response, nil
		}
	}
}

// isResponseTo accepts a response without a question, as some errors are.
func isResponseTo(response, query *dns.Msg) bool {
	if !response.Response || response.Id != query.Id {
		return false
	}
	if len(response.Question) == 0 {
		return len(response.Answer) == 0
	}
	got, want := response.Question[0], query.Question[0]
	return got.Qtype == want.Qtype && strings.EqualFold(got.Name, want.Name)
}

// parseResolvers returns the resolvers of a resolv.conf. It omits self, which an
// administrator may list to resolve Service names on the host.
func parseResolvers(data []byte, self netip.Addr) []netip.AddrPort {
	var resolvers []netip.AddrPort
	for line := range strings.Lines(string(data)) {
		fields := strings.Fields(line)
		if len(fields) < 2 || fields[0] != "nameserver" {
			continue
		}
		if addr, err := netip.ParseAddr(fields[1]); err == nil && addr != self && len(resolvers) < maxResolvers {
			resolvers = append(resolvers, netip.AddrPortFrom(addr, 53))
		}
	}
	return resolvers
}
