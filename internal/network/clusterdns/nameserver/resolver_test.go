package nameserver

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/zonefile"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var podAddress = netip.MustParseAddr("10.77.0.5")

func testRecords() []zonefile.Record {
	records := []zonefile.Record{
		{Name: "web.ns.svc.cluster.local.", Type: zonefile.A, Value: "10.96.0.7"},
		{Name: "_http._tcp.web.ns.svc.cluster.local.", Type: zonefile.SRV, Value: "web.ns.svc.cluster.local.", Port: 80},
		{Name: "7.0.96.10.in-addr.arpa.", Type: zonefile.PTR, Value: "web.ns.svc.cluster.local."},
		{Name: "inner.ns.svc.cluster.local.", Type: zonefile.CNAME, Value: "web.ns.svc.cluster.local."},
		{Name: "outer.ns.svc.cluster.local.", Type: zonefile.CNAME, Value: "example.test."},
		{Name: "cycle.ns.svc.cluster.local.", Type: zonefile.CNAME, Value: "cycle.ns.svc.cluster.local."},
	}
	for i := range 100 {
		records = append(records, zonefile.Record{Name: "many.ns.svc.cluster.local.", Type: zonefile.A, Value: fmt.Sprint("10.77.0.", i)})
	}
	return records
}

func writeZone(t testing.TB, dir string, records []zonefile.Record) {
	t.Helper()
	data, err := zonefile.Encode(zonefile.Zone{Records: records, Namespaces: []string{"ns"}})
	testkit.Must(t, err)
	testkit.Must(t, atomicfile.Write(filepath.Join(dir, zonefile.Name), data, 0o644))
}

// newTestResolver returns a resolver without a zone file that forwards to upstreams.
// A test without any must forward nothing.
func newTestResolver(t testing.TB, upstreams ...netip.AddrPort) (r *resolver, dir string) {
	dir = t.TempDir()
	root, err := os.OpenRoot(dir)
	testkit.Must(t, err)
	t.Cleanup(func() { _ = root.Close() })
	r = newResolver(Config{
		Address: netip.MustParseAddrPort("10.77.0.1:0"), PodSubnet: netip.MustParsePrefix("10.77.0.0/24"), ServiceRange: netip.MustParsePrefix("10.96.0.0/16"),
		ResolvConf: filepath.Join(dir, "absent"), Log: slog.New(slog.DiscardHandler),
	}, root)
	r.hostResolvers.value = upstreams
	return r, dir
}

// startUpstream runs a resolver that responds with rcode, and on success with a TXT
// record.
func startUpstream(t *testing.T, rcode int) netip.AddrPort {
	conn, err := net.ListenPacket("udp4", "127.0.0.1:0")
	testkit.Must(t, err)
	started := make(chan struct{})
	server := &dns.Server{PacketConn: conn, NotifyStartedFunc: func() { close(started) }, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		response := new(dns.Msg).SetRcode(query, rcode)
		if rcode == dns.RcodeSuccess {
			response.Answer = []dns.RR{&dns.TXT{Hdr: dns.RR_Header{Name: query.Question[0].Name, Rrtype: dns.TypeTXT, Class: dns.ClassINET}, Txt: []string{"upstream"}}}
		}
		_ = w.WriteMsg(response)
	})}
	go func() { _ = server.ActivateAndServe() }()
	<-started
	t.Cleanup(func() { _ = server.Shutdown() })
	return netip.MustParseAddrPort(conn.LocalAddr().String())
}

func newQuery(question string) *dns.Msg {
	name, qtype, _ := strings.Cut(question, " ")
	return new(dns.Msg).SetQuestion(name, dns.StringToType[qtype])
}

// respond returns the response to a query as a client would decode it, or nil.
func respond(t *testing.T, r *resolver, query *dns.Msg, client netip.Addr, network string) *dns.Msg {
	t.Helper()
	data, err := query.Pack()
	testkit.Must(t, err)
	e := r.begin(data, client, network)
	if e == nil {
		return nil
	}
	r.finish(t.Context(), e)
	data, err = r.pack(e)
	testkit.Must(t, err)
	response := new(dns.Msg)
	testkit.Must(t, response.Unpack(data))
	return response
}

// summarize returns the response code, the answers, and the types of the records
// in the other sections.
func summarize(m *dns.Msg) string {
	parts := []string{dns.RcodeToString[m.Rcode]}
	for _, rr := range m.Answer {
		parts = append(parts, strings.TrimPrefix(rr.String(), rr.Header().String()))
	}
	for _, rr := range slices.Concat(m.Ns, m.Extra) {
		parts = append(parts, "+"+dns.TypeToString[rr.Header().Rrtype])
	}
	return strings.Join(parts, " ")
}

func TestResolve(t *testing.T) {
	r, dir := newTestResolver(t, startUpstream(t, dns.RcodeRefused), startUpstream(t, dns.RcodeSuccess))
	writeZone(t, dir, testRecords())
	for question, want := range map[string]string{
		"web.ns.svc.cluster.local. A":              "NOERROR 10.96.0.7",
		"WEB.ns.SVC.Cluster.Local. A":              "NOERROR 10.96.0.7",
		"web.ns.svc.cluster.local. AAAA":           "NOERROR +SOA",
		"ns.svc.cluster.local. A":                  "NOERROR +SOA",
		"missing.ns.svc.cluster.local. A":          "NXDOMAIN +SOA",
		"_http._tcp.web.ns.svc.cluster.local. SRV": "NOERROR 0 100 80 web.ns.svc.cluster.local. +A",
		"7.0.96.10.in-addr.arpa. PTR":              "NOERROR web.ns.svc.cluster.local.",
		"8.0.96.10.in-addr.arpa. PTR":              "NXDOMAIN +SOA",
		"1.2.0.192.in-addr.arpa. PTR":              `NOERROR "upstream"`,
		"inner.ns.svc.cluster.local. A":            "NOERROR web.ns.svc.cluster.local. 10.96.0.7",
		"outer.ns.svc.cluster.local. TXT":          `NOERROR example.test. "upstream"`,
		"outer.ns.svc.cluster.local. CNAME":        "NOERROR example.test.",
		"cycle.ns.svc.cluster.local. A":            "NOERROR +SOA",
		"10-77-0-9.ns.pod.cluster.local. A":        "NOERROR 10.77.0.9",
		"10-77-0.ns.pod.cluster.local. A":          "NXDOMAIN +SOA",
		"fd00--9.ns.pod.cluster.local. AAAA":       "NOERROR fd00::9",
		"ns.pod.cluster.local. A":                  "NOERROR +SOA",
		"dns-version.cluster.local. TXT":           `NOERROR "1.1.0"`,
		"cluster.local. NS":                        "NOERROR ns.dns.cluster.local. +A",
		"cluster.local. AXFR":                      "REFUSED",
		"notcluster.local. TXT":                    `NOERROR "upstream"`,
	} {
		if got := summarize(respond(t, r, newQuery(question), podAddress, "udp")); got != want {
			t.Errorf("%s: got %s, want %s", question, got, want)
		}
	}
}

func TestOnlyPodsGetResponses(t *testing.T) {
	r, dir := newTestResolver(t)
	writeZone(t, dir, testRecords())
	if got := respond(t, r, newQuery("web.ns.svc.cluster.local. A"), netip.MustParseAddr("10.77.1.5"), "udp"); got != nil {
		t.Errorf("a client outside the pod subnet got %s", got)
	}
}

func TestTruncation(t *testing.T) {
	r, dir := newTestResolver(t)
	writeZone(t, dir, testRecords())
	const question = "many.ns.svc.cluster.local. A"
	for _, tc := range []struct {
		name, network string
		query         *dns.Msg
		truncated     bool
	}{
		{"UDP", "udp", newQuery(question), true},
		{"EDNS", "udp", newQuery(question).SetEdns0(4096, false), false},
		{"TCP", "tcp", newQuery(question), false},
	} {
		if got := respond(t, r, tc.query, podAddress, tc.network); got.Truncated != tc.truncated || (len(got.Answer) < 100) != tc.truncated {
			t.Errorf("%s: got %d answers, truncated %t", tc.name, len(got.Answer), got.Truncated)
		}
	}
}

func TestZoneReload(t *testing.T) {
	r, dir := newTestResolver(t)
	check := func(when, want string) {
		t.Helper()
		if got := summarize(respond(t, r, newQuery("web.ns.svc.cluster.local. A"), podAddress, "udp")); got != want {
			t.Errorf("%s: got %s, want %s", when, got, want)
		}
	}
	check("without a zone file", "SERVFAIL")
	writeZone(t, dir, testRecords())
	check("with the record", "NOERROR 10.96.0.7")
	testkit.Must(t, os.WriteFile(filepath.Join(dir, zonefile.Name), []byte(`{"version":2}`), 0o644))
	check("with a newer format", "NOERROR 10.96.0.7")
	writeZone(t, dir, nil)
	check("without the record", "NXDOMAIN +SOA")
}

func TestParseResolvers(t *testing.T) {
	got := parseResolvers([]byte("# nameserver 192.0.2.9\nnameserver 10.77.0.1\nnameserver\t127.0.0.53\r\nnameserver x\nnameserver fe80::1%eth0\n"), netip.MustParseAddr("10.77.0.1"))
	if want := "[127.0.0.53:53 [fe80::1%eth0]:53]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func FuzzParseResolvers(f *testing.F) {
	f.Add([]byte("nameserver 192.0.2.1\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if got := parseResolvers(data, podAddress); len(got) > maxResolvers {
			t.Errorf("got %v", got)
		}
	})
}

func FuzzParseZone(f *testing.F) {
	data, err := zonefile.Encode(zonefile.Zone{Records: testRecords()[:6]})
	testkit.Must(f, err)
	f.Add(data)
	f.Fuzz(func(t *testing.T, data []byte) {
		z, _ := parseZone(data, podAddress)
		for name, records := range z.names {
			if got := resourceRecords(name, records, dns.TypeANY); len(got) > len(records) {
				t.Errorf("%d records became %v", len(records), got)
			}
		}
	})
}

func FuzzQuery(f *testing.F) {
	r, dir := newTestResolver(f)
	writeZone(f, dir, testRecords())
	for _, question := range []string{"many.ns.svc.cluster.local. A", "1-2-3-4.a.pod.cluster.local. ANY", "7.0.96.10.in-addr.arpa. PTR"} {
		data, err := newQuery(question).SetEdns0(600, true).Pack()
		testkit.Must(f, err)
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, message []byte) {
		if e := r.begin(message, podAddress, "udp"); e != nil {
			if response, err := e.pack(); err == nil && len(response) > e.maxUDPSize() {
				t.Errorf("a response of %d bytes for a limit of %d", len(response), e.maxUDPSize())
			}
		}
	})
}
