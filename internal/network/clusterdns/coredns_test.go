//go:build full

package clusterdns

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/network/clusterdns/nameserver"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/dnsconfig"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// corefile is the part of kubeadm's and k3s's configuration that shapes responses.
const corefile = `.:%d {
	bind 127.0.0.1
	errors
	kubernetes cluster.local in-addr.arpa ip6.arpa {
		kubeconfig %s
		pods insecure
		fallthrough in-addr.arpa ip6.arpa
	}
	forward . %s
}
`

var queryTypes = []uint16{dns.TypeA, dns.TypeAAAA, dns.TypeSRV, dns.TypeCNAME, dns.TypePTR, dns.TypeTXT, dns.TypeHTTPS}

// TestSameAnswersAsCoreDNS sends the same queries to this server and to a real CoreDNS, which watch
// the same API server with generated Services and endpoints.
func TestSameAnswersAsCoreDNS(t *testing.T) {
	binary, err := filepath.Abs("../../../bin/tools/coredns")
	testkit.Must(t, err)
	testenv.Need(t, binary)
	cluster := controlplane.Start(t, controlplane.Config{Arguments: map[controlplane.Component][]string{
		controlplane.APIServer: {"--service-cluster-ip-range=10.96.0.0/16,fd00:96::/112"},
	}})
	cluster.Stop(controlplane.ControllerManager, controlplane.Scheduler) // the test writes the endpoints
	upstream := startUpstream(t)
	holdfast, coredns := startHoldfast(t, cluster.Admin(), upstream), startCoreDNS(t, binary, cluster.Kubeconfig(), upstream)
	g := &generator{t: t, client: cluster.Admin(), rand: rand.New(rand.NewPCG(testkit.Seed(t), 0))}
	g.generate()

	// Both servers watch Services and EndpointSlices in order, and this is the last of each.
	testkit.Until(t, "both servers know the last endpoint", func() bool {
		const name = "last.last.default.svc.cluster.local."
		return strings.Contains(query(holdfast, name, dns.TypeA), lastAddress) && strings.Contains(query(coredns, name, dns.TypeA), lastAddress)
	})
	for _, name := range g.names {
		for _, qtype := range queryTypes {
			got, want := query(holdfast, name, qtype), query(coredns, name, qtype)
			if got != want && !g.intended(name, qtype, got, want) {
				t.Errorf("%s %s:\nHoldfast: %s\nCoreDNS:  %s", name, dns.TypeToString[qtype], got, want)
			}
		}
	}
	t.Logf("compared %d queries", len(g.names)*len(queryTypes))
}

// intended reports whether a difference is one of those that docs/deploy/dns.md lists.
func (g *generator) intended(name string, qtype uint16, got, want string) bool {
	name = strings.ToLower(name)
	switch {
	case slices.Contains(g.aliases, name):
		// An ExternalName Service is an alias for every type of record, not only for addresses.
		return qtype != dns.TypeA && qtype != dns.TypeAAAA && qtype != dns.TypeCNAME
	case strings.HasSuffix(name, ".arpa."):
		// A reverse name exists for the other types too, without data.
		return qtype != dns.TypePTR && strings.HasPrefix(got, "NOERROR") && strings.HasPrefix(want, "NXDOMAIN")
	case got == noData && want == nameError:
		// A name exists for every type or for none, and also if only names below it have records.
		return qtype == dns.TypeTXT || strings.HasPrefix(name, "_tcp.") || strings.HasPrefix(name, "dns-version.")
	case strings.Contains(name, ".pod."):
		return qtype == dns.TypeSRV && got == noData // a pod's name has no SRV record with port 0
	}
	return false
}

// Responses without records, in the form of query.
const (
	noData    = "NOERROR authoritative | | SOA |"
	nameError = "NXDOMAIN authoritative | | SOA |"
)

// query returns a response without what may differ: the order of records, their TTLs, the content of
// the SOA record, and the weight of SRV records, which is the same for all.
func query(server, name string, qtype uint16) string {
	response, _, err := (&dns.Client{Timeout: 20 * time.Second}).Exchange(new(dns.Msg).SetQuestion(name, qtype).SetEdns0(4096, false), server)
	if err != nil {
		return err.Error()
	}
	parts := []string{dns.RcodeToString[response.Rcode]}
	if response.Authoritative {
		parts = append(parts, "authoritative")
	}
	for _, section := range [][]dns.RR{response.Answer, response.Ns, response.Extra} {
		var records []string
		for _, rr := range section {
			rr.Header().Ttl = 0
			switch rr := rr.(type) {
			case *dns.OPT:
				continue
			case *dns.SOA:
				records = append(records, "SOA")
				continue
			case *dns.SRV:
				rr.Weight = 0
			}
			records = append(records, strings.ToLower(strings.Join(strings.Fields(rr.String()), " ")))
		}
		slices.Sort(records)
		parts = append(append(parts, "|"), records...)
	}
	return strings.Join(parts, " ")
}

const lastAddress = "10.77.9.9"

// A generator creates Services and EndpointSlices, and collects the names that could refer to them.
type generator struct {
	t      *testing.T
	client kubernetes.Interface
	rand   *rand.Rand

	names   []string
	aliases []string // the names of ExternalName Services
	hosts   int      // the number of endpoints so far
}

func pick[T any](g *generator, choices ...T) T { return choices[g.rand.IntN(len(choices))] }

func (g *generator) add(names ...string) {
	for _, name := range names {
		if !slices.Contains(g.names, name) {
			g.names = append(g.names, name)
		}
	}
}

func (g *generator) generate() {
	g.add("cluster.local.", "svc.cluster.local.", "pod.cluster.local.", "dns-version.cluster.local.", "other.cluster.local.",
		"kubernetes.default.svc.cluster.local.", "example.test.", "missing.test.", "9.2.0.192.in-addr.arpa.")
	for _, namespace := range []string{"shop", "empty"} {
		_, err := g.client.CoreV1().Namespaces().Create(g.t.Context(), &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}}, metav1.CreateOptions{})
		testkit.Must(g.t, err)
	}
	for _, namespace := range []string{"shop", "empty", "missing"} {
		svc, pod := namespace+".svc.cluster.local.", namespace+".pod.cluster.local."
		g.add(svc, "missing."+svc, "*."+svc, pod, "10-77-0-5."+pod, "fd00--5."+pod, "10-77-0."+pod)
	}
	for i := range 40 {
		g.addService(pick(g, "default", "shop"), fmt.Sprint("s", i))
	}
	for i, target := range []string{
		"example.test", "example.test.", "missing.test", "192.0.2.1",
		"kubernetes.default.svc.cluster.local", "missing.shop.svc.cluster.local", "alias0.shop.svc.cluster.local", "alias7.shop.svc.cluster.local",
	} {
		name := g.create("shop", fmt.Sprint("alias", i), v1.ServiceSpec{Type: v1.ServiceTypeExternalName, ExternalName: target})
		g.aliases = append(g.aliases, name)
		g.add("host."+name, "_http._tcp."+name)
	}
	g.create("default", "last", v1.ServiceSpec{ClusterIP: v1.ClusterIPNone})
	g.createSlice("default", "last", discoveryv1.AddressTypeIPv4, nil, discoveryv1.Endpoint{Addresses: []string{lastAddress}, Hostname: new("last")})
}

// create creates a Service and returns its name in DNS.
func (g *generator) create(namespace, name string, spec v1.ServiceSpec) string {
	service, err := g.client.CoreV1().Services(namespace).Create(g.t.Context(), &v1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: spec}, metav1.CreateOptions{})
	testkit.Must(g.t, err)
	name += "." + namespace + ".svc.cluster.local."
	g.add(name, strings.ToUpper(name))
	for _, ip := range service.Spec.ClusterIPs {
		if reverse, err := dns.ReverseAddr(ip); err == nil {
			g.add(reverse)
		}
	}
	return name
}

func (g *generator) addService(namespace, name string) {
	spec := v1.ServiceSpec{
		ClusterIP:  pick(g, "", v1.ClusterIPNone),
		IPFamilies: pick(g, []v1.IPFamily{v1.IPv4Protocol}, []v1.IPFamily{v1.IPv6Protocol}, []v1.IPFamily{v1.IPv4Protocol, v1.IPv6Protocol}),
		Ports: pick(g,
			[]v1.ServicePort{{Port: 80, Protocol: v1.ProtocolTCP}},
			[]v1.ServicePort{{Name: "http", Port: 80, Protocol: v1.ProtocolTCP}},
			[]v1.ServicePort{{Name: "http", Port: 53, Protocol: v1.ProtocolTCP}, {Name: "dns", Port: 53, Protocol: v1.ProtocolUDP}},
			[]v1.ServicePort{{Name: "http", Port: 80, Protocol: v1.ProtocolTCP}, {Name: "dns", Port: 5353, Protocol: v1.ProtocolSCTP}},
		),
	}
	if len(spec.IPFamilies) > 1 {
		spec.IPFamilyPolicy = new(v1.IPFamilyPolicyRequireDualStack)
	}
	if spec.ClusterIP == v1.ClusterIPNone && g.rand.IntN(4) == 0 {
		spec.Ports = nil
	}
	service := g.create(namespace, name, spec)
	for _, prefix := range []string{"_http._tcp.", "http.tcp.", "_dns._udp.", "_dns._sctp.", "_http._udp.", "_tcp.", "missing.", "a.b.c."} {
		g.add(prefix + service)
	}
	var ports []discoveryv1.EndpointPort
	for _, p := range spec.Ports {
		ports = append(ports, discoveryv1.EndpointPort{Name: &p.Name, Protocol: &p.Protocol, Port: pick(g, &p.Port, new(p.Port+8000), nil)})
	}
	for _, family := range spec.IPFamilies {
		var endpoints []discoveryv1.Endpoint
		for i := range g.rand.IntN(4) {
			endpoints = append(endpoints, g.endpoint(service, family, fmt.Sprint("host-", i)))
		}
		g.createSlice(namespace, name, discoveryv1.AddressType(family), ports, endpoints...)
		if len(endpoints) > 0 && g.rand.IntN(3) == 0 { // an endpoint that is moving between slices
			g.createSlice(namespace, name, discoveryv1.AddressType(family), ports, endpoints[0])
		}
	}
}

func (g *generator) endpoint(service string, family v1.IPFamily, hostname string) discoveryv1.Endpoint {
	g.hosts++
	host := pick(g, g.hosts, 1) // one pod is behind many Services
	address := fmt.Sprintf("10.77.%d.%d", host/200, host%200+1)
	if family == v1.IPv6Protocol {
		address = fmt.Sprintf(pick(g, "fd00:77::%x", "fd00:77:%x::"), host)
	}
	reverse, err := dns.ReverseAddr(address)
	testkit.Must(g.t, err)
	g.add(reverse, hostname+"."+service, addressLabel(address)+"."+service)
	return discoveryv1.Endpoint{
		Addresses:  []string{address},
		Hostname:   pick(g, nil, &hostname),
		Conditions: discoveryv1.EndpointConditions{Ready: pick(g, nil, new(true), new(true), new(false))},
	}
}

func (g *generator) createSlice(namespace, service string, family discoveryv1.AddressType, ports []discoveryv1.EndpointPort, endpoints ...discoveryv1.Endpoint) {
	_, err := g.client.DiscoveryV1().EndpointSlices(namespace).Create(g.t.Context(), &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{GenerateName: service + "-", Labels: map[string]string{discoveryv1.LabelServiceName: service}},
		AddressType: family, Ports: ports, Endpoints: endpoints,
	}, metav1.CreateOptions{})
	testkit.Must(g.t, err)
}

// startUpstream runs a resolver at which only example.test exists, with one A record.
func startUpstream(t *testing.T) string {
	conn, err := net.ListenPacket("udp4", "127.0.0.1:0")
	testkit.Must(t, err)
	started := make(chan struct{})
	server := &dns.Server{PacketConn: conn, NotifyStartedFunc: func() { close(started) }}
	server.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		response, q := new(dns.Msg).SetReply(query), query.Question[0]
		switch {
		case !strings.EqualFold(q.Name, "example.test."):
			response.Rcode = dns.RcodeNameError
		case q.Qtype == dns.TypeA:
			response.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 60}, A: net.IPv4(192, 0, 2, 7)}}
		}
		_ = w.WriteMsg(response)
	})
	go func() { _ = server.ActivateAndServe() }()
	<-started
	t.Cleanup(func() { _ = server.Shutdown() })
	return conn.LocalAddr().String()
}

// startHoldfast runs the publisher and the name server, and returns the server's address.
func startHoldfast(t *testing.T, client kubernetes.Interface, upstream string) string {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	factory := informers.NewSharedInformerFactory(client, 0)
	publisher, err := NewPublisher(PublisherConfig{
		Dir:            dir,
		Server:         netip.MustParseAddr("127.0.0.1"),
		Settings:       dnsconfig.Settings{ForwardZones: map[string]dnsconfig.Addresses{".": {upstream}}},
		Namespaces:     factory.Core().V1().Namespaces(),
		Services:       factory.Core().V1().Services(),
		EndpointSlices: factory.Discovery().V1().EndpointSlices(),
		Report:         func(error) {},
		Log:            log,
	})
	testkit.Must(t, err)
	factory.Start(t.Context().Done())
	t.Cleanup(factory.Shutdown)
	testkit.Run(t, publisher.Run)
	server, err := nameserver.Listen(t.Context(), nameserver.Config{
		Dir:          dir,
		Address:      netip.MustParseAddrPort("127.0.0.1:0"),
		PodSubnet:    netip.MustParsePrefix("127.0.0.0/8"),
		ServiceRange: netip.MustParsePrefix("10.96.0.0/16"),
		ResolvConf:   filepath.Join(dir, "unused"),
		Log:          log,
	})
	testkit.Must(t, err)
	testkit.Run(t, server.Serve)
	return server.Address().String()
}

// startCoreDNS runs CoreDNS and returns its address.
func startCoreDNS(t *testing.T, binary, kubeconfig, upstream string) string {
	free, err := net.Listen("tcp4", "127.0.0.1:0")
	testkit.Must(t, err)
	testkit.Must(t, free.Close())
	file := filepath.Join(t.TempDir(), "Corefile")
	testkit.Must(t, os.WriteFile(file, fmt.Appendf(nil, corefile, free.Addr().(*net.TCPAddr).Port, kubeconfig, upstream), 0o600))
	cmd := exec.Command(binary, "-conf", file)
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	testkit.StartChild(t, cmd)
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	return free.Addr().String()
}
