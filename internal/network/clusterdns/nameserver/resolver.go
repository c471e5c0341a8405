package nameserver

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/holdfast-dev/holdfast/internal/network/clusterdns/handover"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/zonefile"
)

// maxAliases bounds a chain of ExternalName Services, which may be a cycle.
const maxAliases = 8

// A resolver turns queries into responses. It is safe for concurrent use.
type resolver struct {
	podSubnet, serviceRange netip.Prefix
	zone                    *cachedFile[zone]
	hostResolvers           *cachedFile[[]netip.AddrPort]
	forwarder               forwarder
	cache                   cache
	monitor                 *monitor
}

func newResolver(cfg Config, dir *os.Root) *resolver {
	self := cfg.Address.Addr()
	return &resolver{
		podSubnet: cfg.PodSubnet, serviceRange: cfg.ServiceRange,
		zone: &cachedFile[zone]{
			fs: dir.FS(), name: zonefile.Name, log: cfg.Log,
			parse: func(data []byte) (zone, error) { return parseZone(data, self) },
		},
		hostResolvers: &cachedFile[[]netip.AddrPort]{
			fs: os.DirFS(filepath.Dir(cfg.ResolvConf)), name: filepath.Base(cfg.ResolvConf), log: cfg.Log,
			parse: func(data []byte) ([]netip.AddrPort, error) { return parseResolvers(data, self), nil },
		},
		monitor: newMonitor(cfg.Log),
	}
}

// An exchange is one query and its response so far.
type exchange struct {
	network         string // "udp" or "tcp"
	query, response *dns.Msg
	// pending is what an upstream resolver must contribute to the response, or nil.
	pending *forwarding
}

// A forwarding is a query for upstream resolvers.
type forwarding struct {
	to    upstream
	query *dns.Msg
	key   cacheKey
	// exists is set if the client's name exists in the zone, whatever the resolvers say.
	exists bool
}

// begin answers a query as far as possible without blocking. It returns nil for a
// message that gets no response.
func (r *resolver) begin(message []byte, client netip.Addr, network string) *exchange {
	e := &exchange{network: network, query: new(dns.Msg), response: new(dns.Msg)}
	if !r.podSubnet.Contains(client.Unmap()) {
		return nil
	}
	if err := e.query.Unpack(message); err != nil || e.query.Response {
		return nil
	}

	e.response.SetReply(e.query)
	e.response.RecursionAvailable = true
	opt := e.query.IsEdns0()
	switch {
	case e.query.Opcode != dns.OpcodeQuery:
		e.response.Rcode = dns.RcodeNotImplemented
	case len(e.query.Question) != 1:
		e.response.Rcode = dns.RcodeFormatError
	case opt != nil && opt.Version() != 0:
		e.response.Rcode = dns.RcodeBadVers
	case e.query.Question[0].Qclass != dns.ClassINET, isZoneTransfer(e.query.Question[0].Qtype):
		e.response.Rcode = dns.RcodeRefused
	default:
		r.resolve(e)
	}
	return e
}

func isZoneTransfer(qtype uint16) bool { return qtype == dns.TypeAXFR || qtype == dns.TypeIXFR }

// resolve fills the response from the zone and follows aliases within it.
func (r *resolver) resolve(e *exchange) {
	name := e.query.Question[0].Name
	qtype := e.query.Question[0].Qtype
	// owner is the name under which the next answers appear. A CNAME changes it, but a rewrite does not.
	owner := name
	z := r.zone.get()
	for range maxAliases {
		records, exists := z.lookup(name)
		if r.isUpstream(name, qtype, exists) {
			r.beginForwarding(e, z, name, exists || len(e.response.Answer) > 0)
			return
		}
		if z.names == nil {
			// The agent is about to publish the first zone. The response is SERVFAIL, because the client
			// would cache NXDOMAIN.
			e.fail()
			return
		}
		e.response.Authoritative = true
		switch {
		case len(records) == 1 && records[0].Type == zonefile.Rewrite:
			name = records[0].Value
			continue
		case len(records) == 1 && records[0].Type == zonefile.CNAME && qtype != dns.TypeCNAME:
			e.response.Answer = append(e.response.Answer, resourceRecords(owner, records, dns.TypeCNAME)...)
			name = records[0].Value
			owner = records[0].Value
			continue
		}
		answers := resourceRecords(owner, records, qtype)
		if len(answers) == 0 {
			if !exists && len(e.response.Answer) == 0 {
				e.response.Rcode = dns.RcodeNameError
			}
			break
		}
		e.response.Answer = append(e.response.Answer, answers...)
		e.response.Extra = z.targetAddresses(answers)
		return
	}

	// As in CoreDNS, an alias that leads to no record is a name without data.
	e.response.Answer = nil
	e.response.Ns = []dns.RR{authority(name)}
}

// isUpstream reports whether the answer is for upstream resolvers to give. A name from the settings
// overrides only addresses, so that the TXT and MX records of a public name remain visible.
func (r *resolver) isUpstream(name string, qtype uint16, exists bool) bool {
	if r.isLocal(name) {
		return false
	}
	overridden := []uint16{dns.TypeA, dns.TypeAAAA, dns.TypeCNAME, dns.TypePTR, dns.TypeANY}
	isOverridden := exists && slices.Contains(overridden, qtype)
	return !isOverridden
}

// isLocal reports whether name can exist only in the zone.
func (r *resolver) isLocal(name string) bool {
	if addr, ok := parseReverse(name); ok {
		return r.podSubnet.Contains(addr) || r.serviceRange.Contains(addr)
	}
	return dns.IsSubDomain(apex, name)
}

// upstreamOf returns the resolvers for a name.
func (r *resolver) upstreamOf(z zone, name string) (to upstream) {
	to.zone, to.resolvers = z.forwardZone(name)
	if len(to.resolvers) == 0 {
		to.resolvers = r.hostResolvers.get()
	}
	if len(to.resolvers) == 0 {
		to.resolvers = []netip.AddrPort{localResolver}
	}
	return to
}

// beginForwarding completes the response from the cache, or else leaves the query for finish.
func (r *resolver) beginForwarding(e *exchange, z zone, name string, exists bool) {
	query := new(dns.Msg).SetQuestion(name, e.query.Question[0].Qtype)
	query.CheckingDisabled = e.query.CheckingDisabled
	query.AuthenticatedData = e.query.AuthenticatedData
	if opt := e.query.IsEdns0(); opt != nil {
		query.SetEdns0(uint16(e.maxUDPSize()), opt.Do())
	}
	to := r.upstreamOf(z, name)
	e.pending = &forwarding{to: to, query: query, key: newCacheKey(to.String(), query), exists: exists}
	if cached := r.cache.get(e.pending.key); cached != nil {
		r.monitor.count(func(c *handover.Counters) { c.CacheHits++ })
		e.complete(cached)
	}
}

// finish completes the response by querying an upstream resolver, if needed.
func (r *resolver) finish(ctx context.Context, e *exchange) {
	f := e.pending
	if f == nil {
		return
	}

	r.monitor.count(func(c *handover.Counters) { c.Forwarded++ })
	response, err := r.forwarder.forward(ctx, f.to, e.network, f.query)
	if err != nil {
		r.monitor.failed(f.to, f.query.Question[0], response != nil, err)
	} else {
		r.monitor.succeeded(f.to.zone)
		r.cache.put(f.key, response)
	}

	if response == nil {
		e.fail()
		return
	}
	e.complete(response)
}

// recheck repeats the last failed query of each outage, so that the outage can end without a client's query.
func (r *resolver) recheck(ctx context.Context) {
	for _, outage := range r.monitor.outages() {
		query := new(dns.Msg).SetQuestion(outage.question.Name, outage.question.Qtype)
		if _, err := r.forwarder.forward(ctx, r.upstreamOf(r.zone.get(), outage.question.Name), "udp", query); err == nil {
			r.monitor.succeeded(outage.Zone)
		}
	}
}

// pack encodes the response of an exchange and counts it.
func (r *resolver) pack(e *exchange) ([]byte, error) {
	r.monitor.count(func(c *handover.Counters) {
		c.Queries++
		if e.response.Rcode == dns.RcodeServerFailure {
			c.ServerFailures++
		}
	})
	return e.pack()
}

// complete adds an upstream resolver's response to the client's response, and ends the pending query.
func (e *exchange) complete(upstream *dns.Msg) {
	name := e.pending.query.Question[0].Name
	for _, rr := range upstream.Answer {
		if strings.EqualFold(rr.Header().Name, name) { // a cached response has another client's case
			rr.Header().Name = name
		}
	}

	e.response.Rcode = upstream.Rcode
	e.response.Truncated = upstream.Truncated
	if e.pending.exists && upstream.Rcode == dns.RcodeNameError {
		e.response.Rcode = dns.RcodeSuccess
	}

	e.response.AuthenticatedData = upstream.AuthenticatedData && !e.pending.exists
	e.response.Answer = append(e.response.Answer, upstream.Answer...)
	e.response.Ns = upstream.Ns
	for _, rr := range upstream.Extra {
		if rr.Header().Rrtype != dns.TypeOPT {
			e.response.Extra = append(e.response.Extra, rr)
		}
	}
	e.pending = nil
}

func (e *exchange) fail() {
	e.response.Rcode = dns.RcodeServerFailure
	e.response.Answer = nil
}

func (e *exchange) maxUDPSize() int {
	if opt := e.query.IsEdns0(); opt != nil {
		return min(max(int(opt.UDPSize()), dns.MinMsgSize), udpSize)
	}
	return dns.MinMsgSize
}

// pack encodes the response, truncated to what the client accepts.
func (e *exchange) pack() ([]byte, error) {
	if opt := e.query.IsEdns0(); opt != nil {
		e.response.SetEdns0(udpSize, opt.Do())
	}
	size := dns.MaxMsgSize
	if e.network == "udp" {
		size = e.maxUDPSize()
	}
	e.response.Truncate(size)
	return e.response.Pack()
}
