package serviceproxy

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kube/portchoice"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/nodegroup"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// publishEverywhere gives the fixture a Service with a node port, a load balancer and an external IP.
func (f *fixture) publishEverywhere(t *testing.T, record string) {
	t.Helper()
	service := parseService(t, 1, fmt.Sprintf(`metadata: {annotations: {%s: %q}},
		spec: {externalIPs: [203.0.113.1], ports: [{protocol: TCP, port: 80, nodePort: 30080}]}`, portchoice.Annotation, record))
	service.Spec.ClusterIPs = []string{service.Spec.ClusterIP}
	f.set(nil, service)
}

// destinations returns the addresses and ports that the rules of some chains match.
func destinations(r ruleset, chains ...chain) string {
	var all []string
	for _, c := range chains {
		for _, text := range r[c] {
			rule := iptables.Rule{Args: strings.Fields(text)}
			all = append(all, rule.Value("-d")+":"+rule.Value("--dport"))
		}
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func TestOwnChainsHaveOnlyTrustedExposures(t *testing.T) {
	const everywhere = "203.0.113.1:80 :30080 :80"
	for _, tc := range []struct{ record, own, denied, bypassed string }{
		{"", everywhere, "203.0.113.1:80", ""},
		{portchoice.None, everywhere, "203.0.113.1:80", ""},
		{"81/TCP", everywhere, "203.0.113.1:80", ""},
		{portchoice.All, "", "", everywhere},
		{"80/TCP", ":30080", "", "203.0.113.1:80 :80"},
		{"80/TCP/nodePort", "203.0.113.1:80 :80", "203.0.113.1:80", ":30080"},
		{"externalIPs", ":30080 :80", "", "203.0.113.1:80"},
	} {
		f := newFixture()
		f.publishEverywhere(t, tc.record)
		f.assign()
		r := testNetwork.serviceRules(f.sorted, f.rules, f.bindings)
		got := []string{
			destinations(r, publicEntry.externalIPs, publicEntry.hostPorts),
			destinations(r, ownEntry.externalIPs, ownEntry.hostPorts), destinations(r, ownEntry.deny), destinations(r, bypassed),
		}
		if diff := cmp.Diff(got, []string{everywhere, tc.own, tc.denied, tc.bypassed}); diff != "" {
			t.Errorf("%q: public, own, denied, bypassed (-got +want):\n%s", tc.record, diff)
		}
	}
}

func TestHostThatCannotRecognizeTheNodeUsesOnlyTrustedExposures(t *testing.T) {
	for _, recognizes := range []bool{true, false} {
		output := strings.Join(testNetwork.baseRules(&hostState{recognizesNode: recognizes}, netip.AddrPort{})[natOutput], "\n")
		if !strings.Contains(output, testNetwork.jump(ownEntry.hostPorts)) ||
			strings.Contains(output, testNetwork.jump(publicEntry.hostPorts)) != recognizes || strings.Contains(output, "-m owner") != recognizes {
			t.Errorf("with recognizesNode %t:\n%s", recognizes, output)
		}
	}
}

func TestBypassIsReportedForAnHour(t *testing.T) {
	f := newFixture()
	f.publishEverywhere(t, portchoice.All)
	f.assign()
	for _, step := range []struct {
		name           string
		minute         int64
		excepted, sent int
		want           int
	}{
		{"no connection", 0, 0, 0, 0},
		{"a connection to an address that the Service leaves out", 1, 1, 0, 0},
		{"a connection", 2, 1, 1, 1},
		{"the chain is rewritten", 3, 0, 0, 1},
		{"a retry", 50, 0, 1, 1},
		{"within an hour of the retry", 109, 0, 1, 1},
		{"an hour after the retry", 110, 0, 1, 0},
		{"later", 120, 0, 1, 0},
	} {
		now := time.Unix(step.minute*60, 0)
		listing := iptables.Parse(fmt.Sprintf(`-A B -d 127.0.0.53/32 -p tcp -m tcp --dport 80 -c %d 60 -j RETURN
-A B -p tcp -m tcp --dport 80 -m addrtype --dst-type LOCAL -m comment --comment "ns/svc1" -c %d 60 -j RETURN`, step.excepted, step.sent))
		f.bypasses = nextBypasses(f.bypasses, listing.Rules, now)
		if got := f.bypassProblems(now); len(got) != step.want {
			t.Errorf("%s: got %v, want %d problems", step.name, got, step.want)
		}
	}
}

func TestRestartKeepsTheBypassUntilTheAPIIsRead(t *testing.T) {
	enterPodNetwork(t)
	if err := nodegroup.Join(); err != nil {
		t.Fatal(err)
	}
	f := newFixture()
	testkit.Must(t, f.inspect(t.Context()))
	testkit.Must(t, f.errRecognize)
	f.publishEverywhere(t, "80/TCP")
	testkit.Must(t, f.apply(t.Context(), testDNS))
	before := kernelRules(t)

	f = newFixture()
	testkit.Must(t, f.inspect(t.Context()))
	testkit.Must(t, f.applyBase(t.Context(), testDNS))
	if diff := cmp.Diff(kernelRules(t), before); diff != "" {
		t.Errorf("before the API is read (-got +want):\n%s", diff)
	}
	ports, err := LoopbackPorts(t.Context())
	testkit.Must(t, err)
	if diff := cmp.Diff(ports, map[uint16]bool{80: true, 30080: true}); diff != "" {
		t.Errorf("the ports of 127.0.0.1 (-got +want):\n%s", diff)
	}
}
