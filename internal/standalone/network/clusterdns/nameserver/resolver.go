package nameserver

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/miekg/dns"

	"github.com/holdfast-dev/holdfast/internal/standalone/network/clusterdns/zonefile"
)

// maxAliases bounds a chain of ExternalName Services, which may be a cycle.
const maxAliases = 8

// A resolver turns queries into responses. It is safe for concurrent use.
type resolver struct {
	podSubnet, serviceRange netip.Prefix
	zone                    *cachedFile[zone]
	forwarder               *forwarder
}

func newResolver(cfg Config, dir *os.Root) *resolver {
	self := cfg.Address.Addr()
	return &resolver{
		podSubnet: cfg.PodSubnet, serviceRange: cfg.ServiceRange,
		zone: &cachedFile[zone]{
			fs: dir.FS(), name: zonefile.Name, log: cfg.Log,
			parse: func(data []byte) (zone, error) { return parseZone(data, self) },
		},
		forwarder: &forwarder{resolvers: &cachedFile[[]netip.AddrPort]{
			fs: os.DirFS(filepath.Dir(cfg.ResolvConf)), name: filepath.Base(cfg.ResolvConf), log: cfg.Log,
			parse: func(data []byte) ([]netip.AddrPort, error) { return parseResolvers(data, self), nil },
		}},
	}
}

// An exchange is one query and its response so far.
type exchange struct {
	network         string // "udp" or "tcp"
	query, response *dns.Msg
	// upstreamName is the name that an upstream resolver must resolve to complete
	// the response, or empty.
	upstreamName string
}

// begin answers a query as far as possible without blocking. It returns nil for a
// message that gets no response.
func (r *resolver) begin(message []byte, client netip.Addr, network string) *exchange {
	e := &exchange{network: network, query: new(dns.Msg), response: new(dns.Msg)}
	if !r.podSubnet.Contains(client.Unmap()) || e.query.Unpack(message) != nil || e.query.Response {
		return nil
	}
	e.response.SetReply(e.query)
	e.response.RecursionAvailable = true
	switch opt := e.query.IsEdns0(); {
	case e.query.Opcode != dns.OpcodeQuery:
		e.response.Rcode = dns.RcodeNotImplemented
	case len(e.query.Question) != 1:
		e.response.Rcode = dns.RcodeFormatError
	case opt != nil && opt.Version() != 0:
		e.response.Rcode = dns.RcodeBadVers
	case e.query.Question[0].Qclass != dns.ClassINET, e.query.Question[0].Qtype == dns.TypeAXFR, e.query.Question[0].Qtype == dns.TypeIXFR:
		e.response.Rcode = dns.RcodeRefused
	default:
		r.resolve(e)
	}
	return e
}

// resolve fills the response from the zone and follows aliases within it.
func (r *resolver) resolve(e *exchange) {
	name, qtype := e.query.Question[0].Name, e.query.Question[0].Qtype
	z := r.zone.get()
	for range maxAliases {
		records, exists := z.lookup(name)
		if !exists && !r.isLocal(name) {
			e.upstreamName = name
			return
		}
		if z == nil {
			break // NXDOMAIN would be cached, and the agent is about to publish the zone
		}
		e.response.Authoritative = true
		if len(records) == 1 && records[0].Type == zonefile.CNAME && qtype != dns.TypeCNAME {
			e.response.Answer = append(e.response.Answer, resourceRecords(name, records, dns.TypeCNAME)...)
			name = records[0].Value
			continue
		}
		answers := resourceRecords(name, records, qtype)
		e.response.Answer = append(e.response.Answer, answers...)
		e.response.Extra = z.targetAddresses(answers)
		if len(answers) == 0 {
			e.response.Ns = []dns.RR{authority(name)}
		}
		if !exists {
			e.response.Rcode = dns.RcodeNameError
		}
		return
	}
	e.fail()
}

// isLocal reports whether name can exist only in the zone.
func (r *resolver) isLocal(name string) bool {
	if addr, ok := parseReverse(name); ok {
		return r.podSubnet.Contains(addr) || r.serviceRange.Contains(addr)
	}
	return dns.IsSubDomain(apex, name)
}

// finish completes the response with that of an upstream resolver, if needed.
func (r *resolver) finish(ctx context.Context, e *exchange) {
	if e.upstreamName == "" {
		return
	}
	query := new(dns.Msg).SetQuestion(e.upstreamName, e.query.Question[0].Qtype)
	query.CheckingDisabled, query.AuthenticatedData = e.query.CheckingDisabled, e.query.AuthenticatedData
	if opt := e.query.IsEdns0(); opt != nil {
		query.SetEdns0(uint16(e.maxUDPSize()), opt.Do())
	}
	upstream := r.forwarder.forward(ctx, e.network, query)
	if upstream == nil {
		e.fail()
		return
	}
	e.response.Rcode, e.response.Truncated = upstream.Rcode, upstream.Truncated
	e.response.AuthenticatedData = upstream.AuthenticatedData && len(e.response.Answer) == 0
	e.response.Answer = append(e.response.Answer, upstream.Answer...)
	e.response.Ns = upstream.Ns
	for _, rr := range upstream.Extra {
		if rr.Header().Rrtype != dns.TypeOPT {
			e.response.Extra = append(e.response.Extra, rr)
		}
	}
}

func (e *exchange) fail() {
	e.response.Rcode, e.response.Answer = dns.RcodeServerFailure, nil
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
