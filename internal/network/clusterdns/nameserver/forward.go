package nameserver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

const (
	// upstreamTimeout is the wait for one of several resolvers; a sole resolver gets twice that. Both fit
	// into the five seconds after which a pod's C library retries.
	upstreamTimeout = 2 * time.Second
	// resendInterval is the wait after which a UDP query counts as lost and is sent again. A late
	// response to the earlier query is still accepted.
	resendInterval = 700 * time.Millisecond
	// maxResolvers is the C library's limit.
	maxResolvers = 3
)

// localResolver is the C library's default for a resolv.conf without resolvers.
var localResolver = netip.MustParseAddrPort("127.0.0.1:53")

// An upstream is a forward zone with its resolvers. A forward zone is a domain whose names are sent to the
// same resolvers. There is at least one resolver. Resolvers are queried from the host's network namespace, so
// loopback addresses work.
type upstream struct {
	zone      string
	resolvers []netip.AddrPort
}

func (u upstream) String() string {
	addresses := make([]string, len(u.resolvers))
	for i, r := range u.resolvers {
		addresses[i] = r.String()
	}
	return strings.Join(addresses, ", ")
}

// A forwarder sends queries to upstream resolvers. It is safe for concurrent use.
type forwarder struct {
	// first maps a zone to the netip.AddrPort to query first. It moves past a resolver that does not
	// respond, so that only one query waits for the timeout.
	first sync.Map
}

// forward queries the resolvers in turn, and returns the first response other than SERVFAIL and REFUSED. If
// there is no such response, it returns an error, together with the last response if there was any.
func (f *forwarder) forward(ctx context.Context, to upstream, network string, query *dns.Msg) (last *dns.Msg, err error) {
	timeout := upstreamTimeout
	if len(to.resolvers) == 1 {
		timeout *= 2
	}

	preferred, _ := f.first.Load(to.zone)
	first := max(0, slices.IndexFunc(to.resolvers, func(r netip.AddrPort) bool { return r == preferred }))
	for i := range to.resolvers {
		index := (first + i) % len(to.resolvers)
		var response *dns.Msg
		response, err = roundTrip(ctx, network, to.resolvers[index], query, timeout)
		if err != nil {
			f.first.Store(to.zone, to.resolvers[(index+1)%len(to.resolvers)])
			continue
		}
		if response.Rcode != dns.RcodeServerFailure && response.Rcode != dns.RcodeRefused {
			return response, nil
		}
		last = response
		err = fmt.Errorf("the response is %s", dns.RcodeToString[response.Rcode])
	}
	return last, cause(err)
}

// cause removes the socket's addresses from an error, because the random port would make each error unique.
func cause(err error) error {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return errors.New("no response")
	}
	if syscallErr, ok := errors.AsType[*os.SyscallError](err); ok {
		return syscallErr.Err
	}
	return err
}

// roundTrip sends a query from a new socket, and so from a random port.
func roundTrip(ctx context.Context, network string, resolver netip.AddrPort, query *dns.Msg, timeout time.Duration) (*dns.Msg, error) {
	deadline := time.Now().Add(timeout)
	raw, err := (&net.Dialer{Deadline: deadline}).DialContext(ctx, network, resolver.String())
	if err != nil {
		return nil, err
	}
	defer raw.Close()
	conn := &dns.Conn{Conn: raw, UDPSize: udpSize}
	for {
		wait := time.Until(deadline)
		if network == "udp" {
			wait = min(wait, resendInterval)
		}
		response, err := attempt(conn, query, wait)
		if !errors.Is(err, os.ErrDeadlineExceeded) || time.Until(deadline) <= 0 {
			return response, err
		}
	}
}

// attempt sends a query once and waits for its response.
func attempt(conn *dns.Conn, query *dns.Msg, wait time.Duration) (*dns.Msg, error) {
	if err := conn.SetDeadline(time.Now().Add(wait)); err != nil {
		return nil, err
	}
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

// isResponseTo reports whether a response belongs to a query. It accepts a response without a question,
// because some resolvers omit the question from their errors.
func isResponseTo(response, query *dns.Msg) bool {
	if !response.Response || response.Id != query.Id {
		return false
	}
	if len(response.Question) == 0 {
		return len(response.Answer) == 0
	}
	got := response.Question[0]
	want := query.Question[0]
	return got.Qtype == want.Qtype && strings.EqualFold(got.Name, want.Name)
}

// parseResolvers returns the resolvers of a resolv.conf. It omits self, which an
// administrator may list to resolve Service names on the host.
func parseResolvers(data []byte, self netip.Addr) []netip.AddrPort {
	conf, err := dns.ClientConfigFromReader(bytes.NewReader(textfile.DecodeVerbatim(data)))
	if err != nil {
		return nil
	}
	var resolvers []netip.AddrPort
	for _, server := range conf.Servers {
		if addr, err := netip.ParseAddr(server); err == nil && addr != self && len(resolvers) < maxResolvers {
			resolvers = append(resolvers, netip.AddrPortFrom(addr, 53))
		}
	}
	return resolvers
}
