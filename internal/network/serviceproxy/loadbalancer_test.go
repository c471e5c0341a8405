package serviceproxy

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func parseService(t *testing.T, i int, text string) *v1.Service {
	t.Helper()
	service := newService(i)
	service.UID, service.CreationTimestamp = types.UID(service.Name), metav1.NewTime(time.Unix(int64(i), 0))
	service.Spec.Type = v1.ServiceTypeLoadBalancer
	testkit.Must(t, yaml.UnmarshalStrict([]byte("{"+text+"}"), service))
	return service
}

func TestSourceRanges(t *testing.T) {
	const annotation = "metadata: {annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: %q}}"
	const field = "spec: {loadBalancerSourceRanges: [%s]}"
	ipv6 := Network{PodSubnet: netip.MustParsePrefix("fd00:77::/64")}
	for text, want := range map[string]string{
		"":                                                            "all all",
		fmt.Sprintf(annotation, " "):                                  "all all",
		fmt.Sprintf(field, "192.0.2.0/24"):                            "[192.0.2.0/24] []",
		fmt.Sprintf(field, "'2001:db8::/32'"):                         "[] [2001:db8::/32]",
		fmt.Sprintf(field, "0.0.0.0/0"):                               "all []",
		fmt.Sprintf(field, "0.0.0.0/0, '::/0'"):                       "all all",
		fmt.Sprintf(field, "' 010.1.2.3/8 '"):                         "[10.0.0.0/8] []",
		fmt.Sprintf(field, "'::ffff:a00:0/104'"):                      "[10.0.0.0/8] []",
		fmt.Sprintf(annotation, "office"):                             "[] []",
		fmt.Sprintf(annotation, "::/1, 1.0.0.0/8"):                    "[1.0.0.0/8] [::/1]",
		fmt.Sprintf(annotation+", "+field, "0.0.0.0/0", "10.0.0.0/8"): "[10.0.0.0/8] []",
	} {
		var got []string
		for _, n := range []Network{testNetwork, ipv6} {
			if c := n.clients(parseService(t, 1, text)); c.restricted {
				got = append(got, fmt.Sprint(c.ranges))
			} else {
				got = append(got, "all")
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: IPv4 and IPv6 admit %v, want %s", text, got, want)
		}
	}
}

func TestServicesOnOnePort(t *testing.T) {
	pinned := func(address string) string { return "spec: {loadBalancerIP: '" + address + "'}" }
	external := func(address string) string { return "spec: {type: ClusterIP, externalIPs: [" + address + "]}" }
	const metalLB = "metadata: {annotations: {metallb.universe.tf/loadBalancerIPs: ' 192.0.2.3, 2001:db8::1'}}, spec: {ipFamilies: [IPv4, IPv6]}"
	const taken = "svc1: TCP port 80 of 192.0.2.3 is already used by Service ns/svc0"
	for _, tc := range []struct {
		name     string
		services []string // oldest first
		cfg      Config
		want     []string // bindings, conflicts and load balancers' addresses
	}{
		{"an address each", []string{pinned("192.0.2.2"), metalLB}, Config{}, []string{"svc0 on 192.0.2.2 but []", "svc1 on 192.0.2.3 but []", "map[ns/svc0:[192.0.2.2] ns/svc1:[192.0.2.3]]"}},
		{"the same address", []string{pinned("192.0.2.3"), metalLB}, Config{}, []string{"svc0 on 192.0.2.3 but []", taken, "map[ns/svc0:[192.0.2.3] ns/svc1:[]]"}},
		{"a further address after all", []string{"", pinned("192.0.2.3")}, Config{}, []string{"svc0 on all but [192.0.2.3]", "svc1 on 192.0.2.3 but []", "map[ns/svc0:[192.0.2.2] ns/svc1:[192.0.2.3]]"}},
		{"external IP after all addresses", []string{"", external("192.0.2.3")}, Config{}, []string{"svc0 on all but [192.0.2.3]", "svc1 on 192.0.2.3 but []", "map[ns/svc0:[192.0.2.2]]"}},
		{
			"the node's own address after all",
			[]string{"", pinned("192.0.2.2")},
			Config{},
			[]string{"svc0 on all but []", "svc1: TCP port 80 of 192.0.2.2 is already used by Service ns/svc0 on all addresses", "map[ns/svc0:[192.0.2.2 192.0.2.3] ns/svc1:[]]"},
		},
		{
			"the holder's last address",
			[]string{external("192.0.2.2"), "", external("192.0.2.3")},
			Config{},
			[]string{"svc0 on 192.0.2.2 but []", "svc1 on all but [192.0.2.2]", "svc2: TCP port 80 of 192.0.2.3 is already used by Service ns/svc1 on all addresses", "map[ns/svc1:[192.0.2.3]]"},
		},
		{"external IP elsewhere", []string{"", external("203.0.113.1")}, Config{}, []string{"svc0 on all but []", "svc1 on 203.0.113.1 but []", "map[ns/svc0:[192.0.2.2 192.0.2.3]]"}},
		{"all addresses after pinned", []string{pinned("192.0.2.3"), ""}, Config{}, []string{"svc0 on 192.0.2.3 but []", "svc1 on all but [192.0.2.3]", "map[ns/svc0:[192.0.2.3] ns/svc1:[192.0.2.2]]"}},
		{
			"no address left",
			[]string{external("192.0.2.2, 192.0.2.3"), ""},
			Config{},
			[]string{"svc0 on 192.0.2.2 but []", "svc0 on 192.0.2.3 but []", "svc1: TCP port 80 of the host is already used by Service ns/svc0", "map[ns/svc1:[]]"},
		},
		{"a missing address", []string{pinned("192.0.2.9")}, Config{}, []string{"svc0: the requested address 192.0.2.9 is not an address of the host", "map[ns/svc0:[]]"}},
		{"not an address", []string{pinned("nas")}, Config{}, []string{"map[ns/svc0:[]]"}},
		{"another controller", []string{"", "status: {loadBalancer: {ingress: [{ip: 192.0.2.240}]}}"}, Config{NoLoadBalancer: true}, []string{"svc1 on 192.0.2.240 but []", "map[]"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := newFixtureWith(tc.cfg)
			f.host.addresses = []netip.Addr{netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("192.0.2.3")}
			f.host.published = f.host.addresses
			for i, text := range tc.services {
				service := parseService(t, i, text)
				service.Spec.ClusterIPs = []string{service.Spec.ClusterIP}
				f.set(nil, service)
			}
			f.assign()
			var got []string
			for _, b := range f.bindings {
				got = append(got, fmt.Sprintf("%s on %s but %v", b.target.service.Name, strings.Replace(b.addr.String(), "invalid IP", "all", 1), b.except))
			}
			for _, c := range f.conflicts {
				got = append(got, c.service.Name+": "+c.message)
			}
			if diff := cmp.Diff(append(got, fmt.Sprint(f.outcome().balanced)), tc.want); diff != "" {
				t.Errorf("(-got +want):\n%s", diff)
			}
		})
	}
}
