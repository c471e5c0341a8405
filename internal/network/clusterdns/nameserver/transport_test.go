package nameserver

import (
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/miekg/dns"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const busyPod, otherPod = "127.0.0.2", "127.0.0.3"

// startServer runs a server on loopback, and returns a function that connects to it from an address.
func startServer(t *testing.T, upstream netip.AddrPort) (dial func(network, from string) *dns.Conn) {
	dir := t.TempDir()
	writeZone(t, dir, testRecords())
	s, err := Listen(t.Context(), Config{
		Dir: dir, Address: netip.MustParseAddrPort("127.0.0.1:0"), PodSubnet: netip.MustParsePrefix("127.0.0.0/24"),
		ResolvConf: filepath.Join(dir, "absent"), Log: slog.New(slog.DiscardHandler),
	})
	testkit.Must(t, err)
	s.resolver.hostResolvers.value = []netip.AddrPort{upstream}
	testkit.Run(t, s.Serve)

	return func(network, from string) *dns.Conn {
		dialer := net.Dialer{LocalAddr: &net.UDPAddr{IP: net.ParseIP(from)}}
		if network == "tcp" {
			dialer.LocalAddr = &net.TCPAddr{IP: net.ParseIP(from)}
		}
		conn, err := dialer.DialContext(t.Context(), network, s.Address().String())
		testkit.Must(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		return &dns.Conn{Conn: conn}
	}
}

// rcodeOf sends a query, and returns the code of the response, or "no response".
func rcodeOf(t *testing.T, conn *dns.Conn, question string) string {
	response, _, err := (&dns.Client{Timeout: idleTimeout}).ExchangeWithConnContext(t.Context(), newQuery(question), conn)
	if err != nil {
		return "no response"
	}
	return dns.RcodeToString[response.Rcode]
}

func TestOnePodCannotOccupyAllForwards(t *testing.T) {
	upstream, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	testkit.Must(t, err)
	t.Cleanup(func() { _ = upstream.Close() })
	dial := startServer(t, netip.MustParseAddrPort(upstream.LocalAddr().String()))
	// The upstream resolver answers queries for slow.test only when the test has ended.
	ctx := t.Context()
	resolver := &dns.Server{PacketConn: upstream, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		if query.Question[0].Name == "slow.test." {
			<-ctx.Done()
		}
		_ = w.WriteMsg(new(dns.Msg).SetReply(query))
	})}
	go func() { _ = resolver.ActivateAndServe() }()

	flood, busy := dial("udp", busyPod), dial("udp", busyPod)
	for range 2 * maxForwards {
		testkit.Must(t, flood.WriteMsg(newQuery("slow.test. A")))
		// The server reads queries in order, so this response shows that it has read the previous query.
		if got := rcodeOf(t, busy, "web.ns.svc.cluster.local. A"); got != "NOERROR" {
			t.Fatalf("a cluster name: got %s", got)
		}
	}
	if got := rcodeOf(t, dial("udp", otherPod), "fast.test. A"); got != "NOERROR" {
		t.Errorf("the other pod got %s", got)
	}
}

func TestOnePodCannotOccupyAllConnections(t *testing.T) {
	dial := startServer(t, startUpstream(t, dns.RcodeSuccess))
	const question = "web.ns.svc.cluster.local. A"
	served := 0
	for range 2 * maxConnections {
		if rcodeOf(t, dial("tcp", busyPod), question) == "NOERROR" {
			served++
		}
	}
	if served != maxConnections {
		t.Errorf("the busy pod got %d connections, want %d", served, maxConnections)
	}
	if got := rcodeOf(t, dial("tcp", otherPod), question); got != "NOERROR" {
		t.Errorf("the other pod got %s", got)
	}
}
