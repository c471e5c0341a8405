package clusterdns

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/zonefile"
)

func TestRecords(t *testing.T) {
	service := func(name string, spec v1.ServiceSpec) *v1.Service {
		return &v1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name}, Spec: spec}
	}
	slice := func(service string, endpoints ...discoveryv1.Endpoint) *discoveryv1.EndpointSlice {
		return &discoveryv1.EndpointSlice{
			ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Labels: map[string]string{discoveryv1.LabelServiceName: service}},
			Ports:      []discoveryv1.EndpointPort{{Name: new("sql"), Port: new(int32(5432))}, {Name: new(""), Port: new(int32(1))}}, Endpoints: endpoints,
		}
	}
	named := discoveryv1.Endpoint{Addresses: []string{"10.77.0.2"}, Hostname: new("db-0")}
	unready := discoveryv1.Endpoint{Addresses: []string{"10.77.0.4"}, Conditions: discoveryv1.EndpointConditions{Ready: new(false)}}
	all := records([]*v1.Service{
		service("web", v1.ServiceSpec{ClusterIP: "10.96.0.7", Ports: []v1.ServicePort{{Name: "dns", Protocol: v1.ProtocolUDP, Port: 53}, {Port: 80}}}),
		service("db", v1.ServiceSpec{ClusterIP: v1.ClusterIPNone}),
		service("starting", v1.ServiceSpec{ClusterIP: v1.ClusterIPNone}),
		service("alias", v1.ServiceSpec{Type: v1.ServiceTypeExternalName, ExternalName: "example.test."}),
	}, []*discoveryv1.EndpointSlice{
		slice("web", named), slice("starting", unready), slice("deleted", named),
		slice("db", named, unready, discoveryv1.Endpoint{Addresses: []string{"10.77.0.3"}}), slice("db", named),
	}, netip.MustParseAddr("10.77.0.1"))
	var got []string
	for _, r := range all {
		got = append(got, strings.ReplaceAll(fmt.Sprint(r), ".svc.cluster.local.", ".~"))
	}
	want := []string{
		"{10-77-0-3.db.ns.~ A 10.77.0.3 0}",
		"{10-77-0-3.db.ns.~ SRV 10-77-0-3.db.ns.~ 1}",
		"{10-77-0-3.db.ns.~ SRV 10-77-0-3.db.ns.~ 5432}",
		"{2.0.77.10.in-addr.arpa. PTR db-0.db.ns.~ 0}",
		"{2.0.77.10.in-addr.arpa. PTR db-0.web.ns.~ 0}",
		"{3.0.77.10.in-addr.arpa. PTR 10-77-0-3.db.ns.~ 0}",
		"{7.0.96.10.in-addr.arpa. PTR web.ns.~ 0}",
		"{_dns._udp.web.ns.~ A 10.96.0.7 0}",
		"{_dns._udp.web.ns.~ SRV web.ns.~ 53}",
		"{_sql._tcp.db.ns.~ A 10.77.0.2 0}",
		"{_sql._tcp.db.ns.~ A 10.77.0.3 0}",
		"{_sql._tcp.db.ns.~ SRV 10-77-0-3.db.ns.~ 5432}",
		"{_sql._tcp.db.ns.~ SRV db-0.db.ns.~ 5432}",
		"{alias.ns.~ CNAME example.test. 0}",
		"{db-0.db.ns.~ A 10.77.0.2 0}",
		"{db-0.db.ns.~ SRV db-0.db.ns.~ 1}",
		"{db-0.db.ns.~ SRV db-0.db.ns.~ 5432}",
		"{db-0.web.ns.~ A 10.77.0.2 0}",
		"{db-0.web.ns.~ SRV db-0.web.ns.~ 1}",
		"{db-0.web.ns.~ SRV db-0.web.ns.~ 5432}",
		"{db.ns.~ A 10.77.0.2 0}",
		"{db.ns.~ A 10.77.0.3 0}",
		"{db.ns.~ SRV 10-77-0-3.db.ns.~ 1}",
		"{db.ns.~ SRV 10-77-0-3.db.ns.~ 5432}",
		"{db.ns.~ SRV db-0.db.ns.~ 1}",
		"{db.ns.~ SRV db-0.db.ns.~ 5432}",
		"{kube-dns.kube-system.~ A 10.77.0.1 0}",
		"{web.ns.~ A 10.96.0.7 0}",
		"{web.ns.~ SRV web.ns.~ 53}",
		"{web.ns.~ SRV web.ns.~ 80}",
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("records (-got +want):\n%s", diff)
	}
}

func TestPointerRecordOfIPv6(t *testing.T) {
	want := "b.a." + strings.Repeat("0.", 22) + "8.b.d.0.1.0.0.2.ip6.arpa."
	if got := zonefile.PointerRecord(netip.MustParseAddr("2001:db8::ab"), "").Name; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
