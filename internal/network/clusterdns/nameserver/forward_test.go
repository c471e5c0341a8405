package nameserver

import (
	"net"
	"net/netip"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/miekg/dns"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/network/clusterdns/handover"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/zonefile"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A testUpstream is a resolver at which every name has one address, and no other record exists.
type testUpstream struct {
	address netip.AddrPort
	drop    atomic.Int32 // the number of queries to lose
	rcode   atomic.Int32
}

func newTestUpstream(t *testing.T, answer string) *testUpstream {
	conn, err := net.ListenPacket("udp4", "127.0.0.1:0")
	testkit.Must(t, err)
	u := &testUpstream{address: netip.MustParseAddrPort(conn.LocalAddr().String())}
	started := make(chan struct{})
	server := &dns.Server{PacketConn: conn, NotifyStartedFunc: func() { close(started) }}
	server.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		if u.drop.Add(-1) >= 0 {
			return
		}
		response, q := new(dns.Msg).SetRcode(query, int(u.rcode.Load())), query.Question[0]
		switch {
		case response.Rcode != dns.RcodeSuccess:
		case q.Qtype == dns.TypeA:
			response.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 300}, A: net.ParseIP(answer)}}
		default:
			response.Rcode = dns.RcodeNameError
		}
		_ = w.WriteMsg(response)
	})
	go func() { _ = server.ActivateAndServe() }()
	<-started
	t.Cleanup(func() { _ = server.Shutdown() })
	return u
}

func expect(t *testing.T, r *resolver, question, want string) *dns.Msg {
	t.Helper()
	response := respond(t, r, newQuery(question), podAddress, "udp")
	if got := summarize(response); got != want {
		t.Errorf("%s: got %s, want %s", question, got, want)
	}
	return response
}

func TestLostPacketIsSentAgain(t *testing.T) {
	u := newTestUpstream(t, "192.0.2.1")
	r, _ := newTestResolver(t, u.address)
	u.drop.Store(1)
	expect(t, r, "a.test. A", "NOERROR 192.0.2.1")
}

func TestResponsesAreCached(t *testing.T) {
	u := newTestUpstream(t, "192.0.2.1")
	r, _ := newTestResolver(t, u.address)
	expect(t, r, "a.test. A", "NOERROR 192.0.2.1")
	u.rcode.Store(dns.RcodeServerFailure)
	if got := expect(t, r, "A.Test. A", "NOERROR 192.0.2.1").Answer[0].Header(); got.Name != "A.Test." || got.Ttl > maxCacheTTL {
		t.Errorf("got %v, want the client's case and the cache's TTL", got)
	}
	expect(t, r, "b.test. A", "SERVFAIL")
	r.hostResolvers.value = []netip.AddrPort{newTestUpstream(t, "192.0.2.2").address}
	expect(t, r, "a.test. A", "NOERROR 192.0.2.2")
	want := handover.Counters{Queries: 4, ServerFailures: 1, CacheHits: 1, Forwarded: 3, ForwardFailures: 1}
	if got := r.monitor.stats().Counters; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestOutage(t *testing.T) {
	u := newTestUpstream(t, "192.0.2.1")
	r, _ := newTestResolver(t, u.address)
	u.rcode.Store(dns.RcodeServerFailure)
	for range 2 * outageAfter {
		expect(t, r, "broken.test. A", "SERVFAIL")
	}
	if got := r.monitor.stats().Outages; len(got) > 0 {
		t.Errorf("one name that fails: got %v", got)
	}
	expect(t, r, "a.test. A", "SERVFAIL")
	expect(t, r, "b.test. A", "SERVFAIL")
	r.recheck(t.Context())
	got := r.monitor.stats().Outages
	if len(got) != 1 || got[0].Zone != "." || got[0].Resolvers != u.address.String() || got[0].Cause != "the response is SERVFAIL" {
		t.Errorf("all names fail: got %v", got)
	}
	u.rcode.Store(dns.RcodeSuccess)
	r.recheck(t.Context())
	if got := r.monitor.stats().Outages; len(got) > 0 {
		t.Errorf("after the resolver has recovered: got %v", got)
	}
}

func TestLocalNamesAndForwardZones(t *testing.T) {
	r, dir := newTestResolver(t, newTestUpstream(t, "192.0.2.1").address)
	data, err := zonefile.Encode(zonefile.Zone{
		Records: append(testRecords(),
			zonefile.Record{Name: "nas.corp.test.", Type: zonefile.A, Value: "192.0.2.10"},
			zonefile.Record{Name: "*.apps.test.", Type: zonefile.Rewrite, Value: "web.ns.svc.cluster.local."},
			zonefile.Record{Name: "alias.apps.test.", Type: zonefile.Rewrite, Value: "outer.ns.svc.cluster.local."},
			zonefile.Record{Name: "gone.apps.test.", Type: zonefile.Rewrite, Value: "gone.ns.svc.cluster.local."},
		),
		Forward: map[string][]netip.AddrPort{
			"corp.test.":     {newTestUpstream(t, "192.0.2.2").address},
			"lab.corp.test.": {newTestUpstream(t, "192.0.2.3").address},
		},
	})
	testkit.Must(t, err)
	testkit.Must(t, atomicfile.Write(filepath.Join(dir, zonefile.Name), data, 0o644))
	for question, want := range map[string]string{
		"nas.corp.test. A":        "NOERROR 192.0.2.10",
		"nas.corp.test. AAAA":     "NOERROR +SOA",
		"nas.corp.test. TXT":      "NOERROR",
		"other.corp.test. TXT":    "NXDOMAIN",
		"corp.test. A":            "NOERROR 192.0.2.2",
		"a.Lab.corp.test. A":      "NOERROR 192.0.2.3",
		"notcorp.test. A":         "NOERROR 192.0.2.1",
		"alias.apps.test. A":      "NOERROR example.test. 192.0.2.1",
		"gone.apps.test. A":       "NXDOMAIN +SOA",
		"apps.test. A":            "NOERROR 192.0.2.1",
		"github.com.apps.test. A": "NOERROR 192.0.2.1", // from a search path
	} {
		expect(t, r, question, want)
	}
	if got := expect(t, r, "shop.apps.test. A", "NOERROR 10.96.0.7").Answer[0].Header().Name; got != "shop.apps.test." {
		t.Errorf("a rewritten name is answered as %s", got)
	}
}
