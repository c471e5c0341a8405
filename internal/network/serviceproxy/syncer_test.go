package serviceproxy

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubernetes/pkg/proxy"

	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/network/portregistry"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var (
	testNetwork = Network{ID: "abc123", Bridge: "hf-abc123", PodSubnet: netip.MustParsePrefix("10.77.0.0/24"), ServiceRange: netip.MustParsePrefix("10.96.0.0/16")}
	testDNS     = netip.MustParseAddrPort("10.77.0.1:40053")
)

func newService(i int) *v1.Service {
	return &v1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: fmt.Sprint("svc", i)},
		Spec:       v1.ServiceSpec{ClusterIP: fmt.Sprint("10.96.1.", i), Ports: []v1.ServicePort{{Protocol: v1.ProtocolTCP, Port: 80}}},
	}
}

func newSlice(service *v1.Service, endpoints ...discoveryv1.Endpoint) *discoveryv1.EndpointSlice {
	return &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: "ns", Name: service.Name, Labels: map[string]string{discoveryv1.LabelServiceName: service.Name}},
		AddressType: discoveryv1.AddressTypeIPv4, Endpoints: endpoints,
		Ports: []discoveryv1.EndpointPort{{Name: new(""), Protocol: &service.Spec.Ports[0].Protocol, Port: new(int32(8080))}},
	}
}

func newEndpoint(address string, ready, serving, terminating bool) discoveryv1.Endpoint {
	return discoveryv1.Endpoint{Addresses: []string{address}, Conditions: discoveryv1.EndpointConditions{Ready: &ready, Serving: &serving, Terminating: &terminating}}
}

// A fixture is a syncer with its change trackers.
type fixture struct {
	*syncer
	serviceChanges  *proxy.ServiceChangeTracker
	endpointChanges *proxy.EndpointsChangeTracker
	log             strings.Builder
}

func newFixture() *fixture { return newFixtureWith(Config{}) }

func newFixtureWith(cfg Config) *fixture {
	cfg.Network, cfg.NodeName = testNetwork, "node"
	if cfg.Namespaces == nil {
		cfg.Namespaces = namespaceWith("", "")
	}
	f := &fixture{
		serviceChanges:  proxy.NewServiceChangeTracker(v1.IPv4Protocol, cfg.newPortInfo, nil),
		endpointChanges: proxy.NewEndpointsChangeTracker(v1.IPv4Protocol, "node", nil, nil),
	}
	cfg.Log = slog.New(slog.NewTextHandler(&f.log, nil))
	cfg.Ports = portregistry.New(portregistry.Config{Log: cfg.Log})
	f.syncer = newSyncer(cfg)
	return f
}

func (f *fixture) set(previous, service *v1.Service, endpoints ...discoveryv1.Endpoint) {
	f.serviceChanges.Update(previous, service)
	if service != nil {
		f.endpointChanges.EndpointSliceUpdate(newSlice(service, endpoints...), false)
	}
	f.update(f.serviceChanges, f.endpointChanges)
}

func TestEndpointSelection(t *testing.T) {
	ready, unready := newEndpoint("10.77.0.2", true, true, false), newEndpoint("10.77.0.3", false, false, false)
	draining, stopped := newEndpoint("10.77.0.4", false, true, true), newEndpoint("10.77.0.5", false, false, true)
	for _, tc := range []struct {
		name                    string
		endpoints               []discoveryv1.Endpoint
		routed, serving, active string
	}{
		{"only ready endpoints get traffic", []discoveryv1.Endpoint{ready, unready, draining, stopped}, "[10.77.0.2:8080]", "[10.77.0.2:8080 10.77.0.4:8080]", "[10.77.0.2]"},
		{"terminating ones are the fallback", []discoveryv1.Endpoint{unready, draining, stopped}, "[10.77.0.4:8080]", "[10.77.0.4:8080]", "[]"},
		{"none serves", []discoveryv1.Endpoint{unready, stopped}, "[]", "[]", "[]"},
		{"publishNotReadyAddresses", []discoveryv1.Endpoint{newEndpoint("10.77.0.6", true, false, true)}, "[10.77.0.6:8080]", "[10.77.0.6:8080]", "[]"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := newFixture()
			f.set(nil, newService(1), tc.endpoints...)
			port := f.sorted[0]
			got := []string{fmt.Sprint(port.internal), fmt.Sprint(port.serving), fmt.Sprint(port.active)}
			if diff := cmp.Diff(got, []string{tc.routed, tc.serving, tc.active}); diff != "" {
				t.Errorf("routed, serving, active (-got +want):\n%s", diff)
			}
		})
	}
}

func TestEndpointChangeRewritesOneChain(t *testing.T) {
	f := newFixture()
	a, b := newEndpoint("10.77.0.2", true, true, false), newEndpoint("10.77.0.3", true, true, false)
	for i := range 100 {
		f.set(nil, newService(i), a, b)
	}
	f.firewall.applied = testNetwork.serviceRules(f.sorted, f.rules, nil)
	f.set(newService(7), newService(7), a, b, newEndpoint("192.0.2.1", true, true, false))
	name := testNetwork.chainPrefix() + testNetwork.portChain(&servicePort{name: "ns/svc7", clusterIP: frontend{protocol: "tcp"}}, "internal").name
	desired := testNetwork.serviceRules(f.sorted, f.rules, nil)
	for _, hook := range hooks {
		desired[hook.target], f.firewall.applied[hook.target] = nil, nil
	}
	want := strings.ReplaceAll(`*nat
:CHAIN - [0:0]
-A CHAIN -p tcp -m statistic --mode random --probability 0.3333333333 -j DNAT --to-destination 10.77.0.2:8080
-A CHAIN -p tcp -m statistic --mode random --probability 0.5000000000 -j DNAT --to-destination 10.77.0.3:8080
-A CHAIN -p tcp -j DNAT --to-destination 192.0.2.1:8080
COMMIT
`, "CHAIN", name)
	if diff := cmp.Diff(f.firewall.plan(desired), want); diff != "" {
		t.Errorf("input of iptables-restore (-got +want):\n%s", diff)
	}
}

func TestPodsAreMasqueradedOnlyWithoutBridgeNetfilter(t *testing.T) {
	const rule = "-s 10.77.0.0/24 -o hf-abc123 -m conntrack --ctstate DNAT -j MASQUERADE"
	for _, enabled := range []bool{true, false} {
		if rules := testNetwork.baseRules(&hostState{bridgeNetfilter: enabled}, testDNS)[natPostrouting]; slices.Contains(rules, rule) == enabled {
			t.Errorf("with bridge netfilter %t: %q", enabled, rules)
		}
	}
}

// enterPodNetwork moves the test into a new network namespace with a pod network.
func enterPodNetwork(t *testing.T) {
	t.Helper()
	testenv.Need(t, "root", "iptables")
	testenv.EnterNewNetNS(t)
	_, err := podnet.Net{ID: testNetwork.ID, Bridge: testNetwork.Bridge, Subnet: testNetwork.PodSubnet, SharedDir: t.TempDir()}.Ensure(t.Context())
	testkit.Must(t, err)
}

func kernelRules(t *testing.T) map[string]iptables.Table {
	t.Helper()
	tables, err := testNetwork.listTables(t.Context(), nil)
	testkit.Must(t, err)
	return tables
}

func randomService(r *rand.Rand, i int) (*v1.Service, []discoveryv1.Endpoint) {
	service := newService(i)
	spec := &service.Spec
	spec.Ports[0].Protocol = []v1.Protocol{v1.ProtocolTCP, v1.ProtocolUDP}[r.IntN(2)]
	if r.IntN(2) == 0 {
		spec.Type, spec.Ports[0].NodePort = v1.ServiceTypeLoadBalancer, int32(30000+i)
		spec.LoadBalancerSourceRanges = []string{"192.0.2.0/24", "10.0.0.0/8"}[:r.IntN(3)]
		spec.ExternalTrafficPolicy = []v1.ServiceExternalTrafficPolicy{"Cluster", "Local"}[r.IntN(2)]
	}
	spec.ExternalIPs = []string{"203.0.113.1"}[:r.IntN(2)]
	if r.IntN(3) == 0 {
		spec.SessionAffinity = v1.ServiceAffinityClientIP
		spec.SessionAffinityConfig = &v1.SessionAffinityConfig{ClientIP: &v1.ClientIPConfig{TimeoutSeconds: new(int32(60))}}
	}
	var endpoints []discoveryv1.Endpoint
	for range r.IntN(4) {
		endpoints = append(endpoints, newEndpoint(fmt.Sprintf("10.77.%d.%d", r.IntN(2), 1+r.IntN(5)), r.IntN(4) > 0, true, false))
	}
	return service, endpoints
}

// After random changes and damage, the kernel holds what a sync from scratch writes.
func TestIncrementalSyncEqualsFullSync(t *testing.T) {
	enterPodNetwork(t)
	ctx, r := t.Context(), rand.New(rand.NewPCG(testkit.Seed(t), 0))
	untouched := kernelRules(t)
	f := newFixture()
	testkit.Must(t, f.inspect(ctx))
	var services [6]*v1.Service
	for round := range 4 {
		for range 10 {
			i := r.IntN(len(services))
			service, endpoints := randomService(r, i)
			if r.IntN(5) == 0 {
				service = nil
			}
			f.set(services[i], service, endpoints...)
			services[i] = service
			testkit.Must(t, f.apply(ctx, testDNS))
			testkit.Must(t, f.deleteStaleFlows(testDNS))
		}
		incremental := kernelRules(t)

		testkit.Must(t, f.inspect(ctx))
		if damaged := strings.Count(f.log.String(), "another process changed"); damaged != round {
			t.Fatalf("round %d: %d reports of damage; the proxy's own rules must not count", round, damaged)
		}
		testkit.Must(t, Remove(ctx, testNetwork))
		if diff := cmp.Diff(kernelRules(t), untouched); diff != "" {
			t.Fatalf("after Remove (-got +want):\n%s", diff)
		}
		testkit.Must(t, f.inspect(ctx))
		testkit.Must(t, f.apply(ctx, testDNS))
		if diff := cmp.Diff(sorted(incremental), sorted(kernelRules(t))); diff != "" {
			t.Fatalf("round %d (-incremental +full):\n%s", round, diff)
		}
	}
}

// sorted orders the chains, whose order in a listing may be that of their creation.
func sorted(tables map[string]iptables.Table) map[string]iptables.Table {
	for _, table := range tables {
		slices.Sort(table.Chains)
		slices.SortStableFunc(table.Rules, func(a, b iptables.Rule) int { return strings.Compare(a.Chain, b.Chain) })
	}
	return tables
}

func TestRestartKeepsRulesUntilTheAPIIsRead(t *testing.T) {
	enterPodNetwork(t)
	f := newFixture()
	testkit.Must(t, f.inspect(t.Context()))
	f.set(nil, newService(1), newEndpoint("10.77.0.2", true, true, false))
	testkit.Must(t, f.apply(t.Context(), testDNS))
	before := kernelRules(t)

	f = newFixture()
	testkit.Must(t, f.inspect(t.Context()))
	testkit.Must(t, f.applyBase(t.Context(), testDNS))
	if diff := cmp.Diff(kernelRules(t), before); diff != "" {
		t.Errorf("before the API is read (-got +want):\n%s", diff)
	}
	testkit.Must(t, f.apply(t.Context(), testDNS))
	if after := fmt.Sprint(kernelRules(t)); strings.Contains(after, "10.77.0.2") {
		t.Errorf("the rules of a deleted Service remain: %s", after)
	}
}

func TestAPIIsRoutedBeforeItsServiceIsListed(t *testing.T) {
	enterPodNetwork(t)
	f := newFixture()
	f.cfg.Network.API = netip.MustParseAddrPort("10.77.0.1:6443")
	routesAPI := func(rule iptables.Rule) bool {
		return rule.Value("-d") == "10.96.0.1/32" && rule.Value("--dport") == "443" && rule.Value("--to-destination") == "10.77.0.1:6443"
	}

	testkit.Must(t, f.inspect(t.Context()))
	testkit.Must(t, f.applyBase(t.Context(), testDNS))
	if rules := kernelRules(t)["nat"].Rules; !slices.ContainsFunc(rules, routesAPI) {
		t.Errorf("no rule for the API before the Services are listed: %v", rules)
	}
	testkit.Must(t, f.apply(t.Context(), testDNS))
	if rules := kernelRules(t)["nat"].Rules; !slices.ContainsFunc(rules, routesAPI) {
		t.Errorf("no rule for the API before its Service exists: %v", rules)
	}
}

func TestAnotherClusterWithTheSameRange(t *testing.T) {
	enterPodNetwork(t)
	ctx, f := t.Context(), newFixture()
	testkit.Must(t, f.inspect(ctx))
	testkit.Must(t, f.apply(ctx, testDNS))
	testkit.Must(t, iptables.IPv4.Restore(ctx, "*nat\n:KUBE-SERVICES -\n:KUBE-SVC-X -\n-I PREROUTING -j KUBE-SERVICES\n-A KUBE-SERVICES -d 10.96.0.1/32 -j KUBE-SVC-X\nCOMMIT\n"))
	testkit.Must(t, f.inspect(ctx))
	testkit.Must(t, f.apply(ctx, testDNS))

	if f.host.overlap == nil {
		t.Error("the overlap was not found")
	}
	for _, table := range kernelRules(t) {
		for _, rule := range table.Rules {
			if rule.Value("-d") == testNetwork.ServiceRange.String() && rule.Value("-i") != testNetwork.Bridge {
				t.Errorf("a rule applies to more than the node's pods: %v", rule)
			}
		}
	}
	if first := kernelRules(t)["nat"].Rules[0]; first.Value("-j") != "HOLDFAST-abc123-S-PRE" {
		t.Errorf("the first rule is %v, want the jump to the proxy", first)
	}
	used, err := UsedRanges(ctx, "")
	testkit.Must(t, err)
	if slices.ContainsFunc(used, func(u podnet.Used) bool { return u.Prefix == testNetwork.ServiceRange }) {
		t.Error("the route to the range remains")
	}
	if got, err := FreeRange(used); err != nil || got.String() != "10.78.0.0/20" {
		t.Errorf("the range of a new node: got %v, %v", got, err)
	}
}

func TestInvalidPacketsAreDroppedUnlessConntrackIsLiberal(t *testing.T) {
	enterPodNetwork(t)
	f := newFixture()
	for value, want := range map[string]int{"0": 2, "1": 0} {
		testkit.Must(t, os.WriteFile("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal", []byte(value), 0o644))
		testkit.Must(t, f.inspect(t.Context()))
		testkit.Must(t, f.apply(t.Context(), testDNS))
		if got := strings.Count(fmt.Sprint(kernelRules(t)), "--ctstate INVALID -j DROP"); got != want {
			t.Errorf("with nf_conntrack_tcp_be_liberal=%s: got %d rules, want %d", value, got, want)
		}
	}
}

func TestNativeRulesInTheTablesOfIPTables(t *testing.T) {
	testenv.Need(t, "nft")
	enterPodNetwork(t)
	if iptables.CurrentGeneration().Legacy() {
		return // the legacy backend does not share its tables
	}
	ctx, f := t.Context(), newFixture()
	nft := func(command string) string {
		t.Helper()
		out, err := iptables.NFT(ctx, command)
		testkit.Must(t, err)
		return out
	}
	testkit.Must(t, f.inspect(ctx))
	testkit.Must(t, f.apply(ctx, testDNS))
	for _, chain := range []string{"filter INPUT", "filter FORWARD", "nat PREROUTING", "nat POSTROUTING"} {
		nft("insert rule ip " + chain + " ct state established accept")
	}
	nft("add chain ip nat DOCKER; insert rule ip nat PREROUTING jump DOCKER") // the hook must move before it
	f.set(nil, newService(1), newEndpoint("10.77.0.2", true, true, false))
	for range 2 {
		testkit.Must(t, f.inspect(ctx))
		testkit.Must(t, f.apply(ctx, testDNS))
	}
	nat := kernelRules(t)["nat"]
	if got, want := fmt.Sprint(nat.ByChain()["PREROUTING"]), "[{PREROUTING [-j HOLDFAST-abc123-S-PRE]} {PREROUTING [-j DOCKER]} {PREROUTING [-m nftables]}]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if !strings.Contains(fmt.Sprint(nat), "10.77.0.2:8080") {
		t.Errorf("the new Service is missing: %v", nat)
	}

	testkit.Must(t, Remove(ctx, testNetwork))
	_, err := podnet.Net{ID: testNetwork.ID, Bridge: testNetwork.Bridge, Subnet: testNetwork.PodSubnet, SharedDir: t.TempDir()}.Remove(ctx)
	testkit.Must(t, err)
	if left := nft("list ruleset"); strings.Contains(left, "HOLDFAST") || strings.Count(left, "ct state established accept") != 4 {
		t.Errorf("after the removal, want only the native rules:\n%s", left)
	}
}
