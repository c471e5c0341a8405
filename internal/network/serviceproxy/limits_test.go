package serviceproxy

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	coreinformers "k8s.io/client-go/informers/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// namespaceWith returns an informer that has the namespace "ns", with a Pod Security level unless that is empty.
func namespaceWith(level, listed string) coreinformers.NamespaceInformer {
	namespace := &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "ns", Annotations: map[string]string{portlist.Annotation: listed}}}
	if level != "" {
		namespace.Labels = map[string]string{"pod-security.kubernetes.io/enforce": level}
	}
	namespaces := informers.NewSharedInformerFactory(nil, 0).Core().V1().Namespaces()
	_ = namespaces.Informer().GetStore().Add(namespace) // a store in memory cannot fail
	return namespaces
}

// publish adds a LoadBalancer with a record of choices to a host that has the address 192.0.2.1.
func (f *fixture) publish(t *testing.T, record, spec string) {
	t.Helper()
	f.host.addresses = []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("192.0.2.1")}
	service := parseService(t, 1, fmt.Sprintf(`metadata: {annotations: {%s: %q}}, spec: {%s}`, portlist.ChoicesAnnotation, record, spec))
	service.Spec.ClusterIPs = []string{service.Spec.ClusterIP}
	f.set(nil, service, newEndpoint("10.77.0.2", true, true, false))
}

// served assigns the ports, and lists the bindings. A binding on all addresses but loopback has the address "lan",
// and one that only other hosts reach has the address "others".
func (f *fixture) served(t *testing.T) string {
	t.Helper()
	f.resolveServers(t.Context())
	f.assign()
	rules := testNetwork.serviceRules(f.sorted, f.rules, f.bindings)[hostPorts]
	var all []string
	for _, b := range f.bindings {
		place := ""
		switch {
		case b.addr.IsValid():
			place = b.addr.String()
		case slices.Contains(rules, "-d 127.0.0.0/8 "+b.match()+" -j RETURN"):
			place = "lan"
		case slices.Contains(rules, b.match()+" -m addrtype --src-type LOCAL -j RETURN"):
			place = "others"
		}
		all = append(all, fmt.Sprint(place, ":", b.port))
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func TestForeignPortsAreServedWhileListed(t *testing.T) {
	const everywhere = "203.0.113.1:80 :30080 :80"
	const allocated = "80/TCP/allocated,80/TCP/nodePort"
	for _, tc := range []struct{ level, listed, record, served, problems string }{
		{"baseline", "", "", everywhere, ""},
		{"baseline", "", "none", everywhere, ""},
		{"baseline", "", "8/TCP,180/TCP", everywhere, ""},
		{"privileged", "80", "all", everywhere, ""},
		{"", "", "all", everywhere, ""},
		{"", "80", "80/TCP", "203.0.113.1:80 :30080 lan:80", ""},
		{"baseline", "", "all", "", "spec.externalIPs spec.ports"},
		{"baseline", "80", "all", "lan:80", "spec.externalIPs spec.ports"},
		{"baseline", "80,30080", "all", "lan:30080 lan:80", "spec.externalIPs"},
		{"baseline", "", "80/TCP", ":30080", "spec.ports"},
		{"baseline", "80", "80/TCP", "203.0.113.1:80 :30080 lan:80", ""},
		{"baseline", "1-65535", "", "203.0.113.1:80 lan:30080 lan:80", ""},
		{"baseline", "", "80/TCP/nodePort", "203.0.113.1:80 :80", "spec.ports"},
		{"baseline", "", allocated, "203.0.113.1:80 :80", ""},
		{"baseline", "30000-30100", allocated, "203.0.113.1:80 :80 lan:30080", ""},
		{"baseline", "", "loadBalancerIP", ":30080", "spec.ports"},
	} {
		f := newFixtureWith(Config{Namespaces: namespaceWith(tc.level, tc.listed)})
		f.publish(t, tc.record, "externalIPs: [203.0.113.1], ports: [{protocol: TCP, port: 80, nodePort: 30080}]")
		served := f.served(t)

		var problems []string
		for _, p := range f.unlistedProblems() {
			problems = append(problems, p.Field)
		}
		slices.Sort(problems)
		if served != tc.served || strings.Join(problems, " ") != tc.problems {
			t.Errorf("%+v: got %q with the problems %q", tc, served, problems)
		}
	}
}

func TestLimitedNamespaceGetsNoPortOfTheNodesServers(t *testing.T) {
	names := map[string]string{"self.lan": "192.0.2.1", "localhost": "127.0.0.1", "nas.lan": "192.0.2.9"}
	resolve := func(_ context.Context, name string) []netip.Addr {
		if names[name] == "" {
			return nil
		}
		return []netip.Addr{netip.MustParseAddr(names[name])}
	}
	for _, tc := range []struct {
		level, listed, protocol, host, served string
		isReported                            bool
	}{
		{"baseline", "3000-3010", "tcp", "192.0.2.1", "", true},
		{"baseline", "3000-3010", "tcp", "::ffff:192.0.2.1", "", true},
		{"baseline", "3000-3010", "tcp", "self.lan", "", true},
		{"baseline", "3000-3010", "tcp", "127.0.0.1", "lan:3000", false},
		{"baseline", "3000-3010", "tcp", "192.0.2.9", "lan:3000", false},
		{"baseline", "3000-3010", "tcp", "nas.lan", "lan:3000", false},
		{"baseline", "3000-3010", "tcp", "unknown.lan", "lan:3000", false},
		{"baseline", "3000-3010", "udp", "192.0.2.1", "lan:3000", false},
		// Without a list, the Service is the owner's.
		{"baseline", "", "tcp", "192.0.2.1", "others:3000", true},
		{"baseline", "", "tcp", "localhost", "lan:3000", true},
		{"baseline", "", "tcp", "0.0.0.0", "lan:3000", true},
		{"baseline", "", "tcp", "nas.lan", ":3000", false},
		{"baseline", "", "tcp", "::1", ":3000", false},
		{"", "", "tcp", "192.0.2.1", ":3000", false},
		{"", "", "tcp", "127.0.0.1", ":3000", false},
	} {
		f := newFixtureWith(Config{
			Namespaces: namespaceWith(tc.level, tc.listed), Resolve: resolve,
			Servers: []nodeconfig.Server{{Setting: "images", Protocol: tc.protocol, Host: tc.host, Port: 3000}},
		})
		f.publish(t, "", "ports: [{protocol: TCP, port: 3000}]")
		served := f.served(t)
		isReported := len(f.conflicts) == 1 && strings.Contains(f.conflicts[0].problem().Message, "the node's setting images")
		if served != tc.served || isReported != tc.isReported {
			t.Errorf("%+v: got %q with the conflicts %+v", tc, served, f.conflicts)
		}
	}
}

func TestNameOfAServerIsFollowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var current []netip.Addr
		var lookups atomic.Int32
		f := newFixtureWith(Config{
			Namespaces: namespaceWith("baseline", "3000"),
			Servers:    []nodeconfig.Server{{Setting: "images", Protocol: "tcp", Host: "git.lan", Port: 3000}, {Setting: "images", Protocol: "tcp", Host: "hub.example", Port: 443}},
			Resolve: func(context.Context, string) []netip.Addr {
				lookups.Add(1)
				return current
			},
		})
		f.publish(t, "3000/TCP", "ports: [{protocol: TCP, port: 3000}]")

		for i, step := range []struct {
			after           time.Duration
			address, served string
			lookups         int32
		}{
			{0, "", "lan:3000", 1},
			{socketScanInterval, "192.0.2.1", "", 2},
			{socketScanInterval, "192.0.2.1", "", 2},
			{lookupLifetime, "", "", 3}, // The resolver is down.
			{socketScanInterval, "192.0.2.9", "lan:3000", 4},
		} {
			time.Sleep(step.after)
			current = nil
			if step.address != "" {
				current = []netip.Addr{netip.MustParseAddr(step.address)}
			}
			if served := f.served(t); served != step.served || lookups.Load() != step.lookups {
				t.Errorf("step %d: got %q after %d lookups, want %q after %d", i, served, lookups.Load(), step.served, step.lookups)
			}
		}
	})
}
