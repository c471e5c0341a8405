package portchoice

import (
	"math/rand/v2"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// parse returns a Service with the fields of a spec, and with a record unless that is "".
func parse(t *testing.T, spec, record string) *v1.Service {
	t.Helper()
	service := &v1.Service{}
	testkit.Must(t, yaml.UnmarshalStrict([]byte("{"+spec+"}"), &service.Spec))
	for i := range service.Spec.Ports {
		service.Spec.Ports[i].Protocol = v1.ProtocolTCP
	}
	if record != "" {
		metav1.SetMetaDataAnnotation(&service.ObjectMeta, Annotation, record)
	}
	return service
}

func TestRecord(t *testing.T) {
	const (
		admin, user = Administrator, LimitedUser

		internal = "ports: [{name: a, port: 80}]"
		balanced = "type: LoadBalancer, ports: [{name: a, port: 80, nodePort: 30080}]"
		twoPorts = "type: LoadBalancer, ports: [{name: a, port: 80, nodePort: 30080}, {name: b, port: 81, nodePort: 30081}]"
		second   = "81/TCP,81/TCP/nodePort"
	)
	for _, tc := range []struct {
		name            string
		old, stored     string
		writer          Writer
		next, requested string
		want            string
	}{
		{"the owner creates", "", "", admin, balanced, "", ""},
		{"a user creates", "", "", user, balanced, "", All},
		{"a user creates a Service that the node may publish later", "", "", user, internal, "", All},
		{"a user creates a Service without ports", "", "", user, "type: ExternalName", "", ""},
		{"a user vouches at the creation", "", "", user, balanced, None, All},
		{"a backup tool restores a user's Service", "", "", admin, balanced, All, All},

		{"a user changes another field", balanced, "", user, balanced + ", sessionAffinity: ClientIP, selector: {a: b}", "", ""},
		{"a user replaces the Service with its manifest", balanced, "", user, "type: LoadBalancer, " + internal, "", ""},
		{"a user removes a port", twoPorts, "", user, balanced, "", ""},
		{"a user stops publishing", balanced, "", user, "ports: [{name: a, port: 80, nodePort: 30080}]", "", ""},
		{"a user writes the record", balanced, "", user, balanced, All, ""},

		{"a user adds a port", balanced, "", user, twoPorts, "", second},
		{"a user publishes", internal, "", user, balanced, "", "80/TCP/nodePort,loadBalancer,loadBalancerIP"},
		{"a user has a node port allocated", internal, "", user, "type: NodePort, " + internal, "", "80/TCP/nodePort"},
		{"a user changes a node port", balanced, "", user, "type: LoadBalancer, ports: [{name: a, port: 80, nodePort: 30099}]", "", "80/TCP/nodePort"},
		{"a user renames a port to get another node port", balanced, "", user, "type: LoadBalancer, ports: [{name: z, port: 80}]", "", "80/TCP/nodePort"},
		{
			"a user moves a node port away", balanced, "", user,
			"type: LoadBalancer, ports: [{name: a, port: 80}, {name: b, port: 81, nodePort: 30080}]", "", "80/TCP/nodePort," + second,
		},
		{
			"a user enables the allocation to get another node port", balanced + ", allocateLoadBalancerNodePorts: false", "", user,
			"type: LoadBalancer, " + internal, "", "80/TCP/nodePort",
		},
		{"a user adds an external IP", internal, "", user, internal + ", externalIPs: [192.0.2.1]", "", "externalIPs"},
		{"a user requests an address", balanced, "", user, balanced + ", loadBalancerIP: 192.0.2.1", "", "address:loadBalancerIP,loadBalancerIP"},
		{"a user removes the record", balanced, All, user, balanced, "", All},
		{"a user vouches", twoPorts, second, user, twoPorts, None, second},
		{"a user undoes the change", twoPorts, second, user, balanced, second, ""},

		{"the owner changes another field", balanced, All, admin, balanced + ", sessionAffinity: ClientIP", All, All},
		{"a forged apply record makes the owner remove the record", balanced, All, admin, balanced, "", All},
		{"the owner's file removes the user's port", twoPorts, second, admin, balanced, second, ""},
		{"the owner's file publishes a user's port", internal, All, admin, balanced, All, "80/TCP"},
		{
			"the owner's file restores a port on the user's external IP", "externalIPs: [192.0.2.1], ports: [{port: 1}]", All, admin,
			"externalIPs: [192.0.2.1], ports: [{port: 1}, {port: 443}]", All, "1/TCP,externalIPs",
		},
		{
			"the owner's file restores the number of a port with the user's node port", "type: NodePort, ports: [{name: a, port: 1, nodePort: 30500}]", All, admin,
			"type: NodePort, " + internal, All, "80/TCP/nodePort",
		},
		{"the owner's file vouches for the user's port", twoPorts, second, admin, twoPorts, None, second},
		{"the owner applies an outdated copy", twoPorts, All, admin, twoPorts, second, All},
		{"the owner vouches", balanced, All, Voucher, balanced, None, None},
		{"the owner distrusts a Service without a record", balanced, "", admin, balanced, All, All},
		{"a user touches what the owner has vouched for", balanced, None, user, balanced, "", None},
		{"a user extends what the owner has vouched for", balanced, None, user, twoPorts, None, second},
	} {
		t.Run(tc.name, func(t *testing.T) {
			old := parse(t, tc.old, tc.stored)
			got := Record(old, parse(t, tc.next, tc.requested), tc.writer)
			if got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
			// Admission runs again after a webhook has changed the object.
			if again := Record(old, parse(t, tc.next, got), tc.writer); again != got {
				t.Errorf("got %q from a second call, want %q", again, got)
			}
		})
	}
}

func TestOf(t *testing.T) {
	for record, want := range map[string]Untrusted{
		"":                        {},
		None:                      {},
		All:                       {NodePort: true, LoadBalancer: true, ExternalIPs: true},
		"8080/TCP,80/UDP":         {},
		"1/TCP,80/TCP":            {LoadBalancer: true, ExternalIPs: true},
		"80/TCP/nodePort":         {NodePort: true},
		"loadBalancer":            {LoadBalancer: true},
		"81/TCP,loadBalancerIP":   {LoadBalancer: true},
		"externalIPs,9/TCP,7/TCP": {ExternalIPs: true},
	} {
		service := parse(t, "ports: [{port: 80}]", record)
		if got := Of(service, &service.Spec.Ports[0]); got != want {
			t.Errorf("%q: got %+v, want %+v", record, got, want)
		}
	}
}

// TestUsersValueStaysUntrusted lets a user set fields of the owner's Service, and the node restore single fields from the
// owner's file, in random order. No value of the user may ever be trusted.
func TestUsersValueStaysUntrusted(t *testing.T) {
	const owner, user = 0, 1 // indexes of values
	annotate := func(key string) func(*v1.Service, int) {
		return func(s *v1.Service, who int) { metav1.SetMetaDataAnnotation(&s.ObjectMeta, key, []string{"", " "}[who]) }
	}
	setType := func(other v1.ServiceType) func(*v1.Service, int) {
		return func(s *v1.Service, who int) { s.Spec.Type = []v1.ServiceType{v1.ServiceTypeLoadBalancer, other}[who] }
	}
	fields := []struct {
		set     func(s *v1.Service, who int)
		affects Untrusted
	}{
		{func(s *v1.Service, who int) { s.Spec.Ports[0].Port = []int32{80, 81}[who] }, Untrusted{LoadBalancer: true, ExternalIPs: true}},
		{func(s *v1.Service, who int) { s.Spec.Ports[0].NodePort = []int32{30080, 5000}[who] }, Untrusted{NodePort: true}},
		{func(s *v1.Service, who int) { s.Spec.ExternalIPs = [][]string{nil, {"192.0.2.9"}}[who] }, Untrusted{ExternalIPs: true}},
		{func(s *v1.Service, who int) { s.Spec.LoadBalancerIP = []string{"192.0.2.1", "192.0.2.9"}[who] }, Untrusted{LoadBalancer: true}},
		{func(s *v1.Service, who int) {
			s.Spec.Ports[0].Protocol = []v1.Protocol{v1.ProtocolTCP, v1.ProtocolUDP}[who]
		}, Untrusted{}},
		{annotate("metallb.io/loadBalancerIPs"), Untrusted{LoadBalancer: true}},
		{annotate("metallb.universe.tf/loadBalancerIPs"), Untrusted{LoadBalancer: true}},
		{setType(v1.ServiceTypeClusterIP), Untrusted{}},
		{setType(v1.ServiceTypeNodePort), Untrusted{}},
		{setType(v1.ServiceTypeExternalName), Untrusted{}},
	}

	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	for range 2000 {
		service := parse(t, "type: LoadBalancer, loadBalancerIP: 192.0.2.1, ports: [{name: a, port: 80, nodePort: 30080}]", "")
		lastWriter := make([]int, len(fields))
		for range 8 {
			i, who := random.IntN(len(fields)), random.IntN(2)
			next := service.DeepCopy()
			fields[i].set(next, who)
			lastWriter[i] = who
			record := Record(service, next, []Writer{owner: Administrator, user: LimitedUser}[who])
			metav1.SetMetaDataAnnotation(&next.ObjectMeta, Annotation, record)

			got := Of(next, &next.Spec.Ports[0])
			for i, field := range fields {
				want := field.affects
				isMissed := want.NodePort && !got.NodePort || want.LoadBalancer && !got.LoadBalancer || want.ExternalIPs && !got.ExternalIPs
				if lastWriter[i] == user && isMissed {
					t.Fatalf("the user's value of field %d is trusted after the change of\n%v\nto\n%v", i, service, next)
				}
			}
			service = next
		}
	}
}
