package route

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestParse(t *testing.T) {
	for name, test := range map[string]struct {
		spec string
		want Route
	}{
		"an HTTPRoute": {
			`{hostnames: [a.example], rules: [{backendRefs: [{name: web, port: 80}, {group: "", kind: Service, namespace: shop, name: db}]}, {}]}`,
			Route{[]string{"a.example"}, []Backend{{Name: "web", Port: intstr.FromInt32(80)}, {Namespace: "shop", Name: "db"}}},
		},
		"an IngressRoute": {
			"{routes: [{match: 'Host(`a.example`) || (Host(\"b.example\", `c.example`) && Path(`/x`))', services: [{name: web, port: http}]}]}",
			Route{[]string{"a.example", "b.example", "c.example"}, []Backend{{Name: "web", Port: intstr.FromString("http")}}},
		},
		"other matchers": {spec: "{routes: [{match: '!Host(`a.example`) && HostRegexp(`.+`)'}]}"},
		"other backends": {spec: `{routes: [{services: [{name: api@internal}, {name: split, kind: TraefikService}]}], rules: [{backendRefs: [{group: g, name: x}]}]}`},
		"a wrong type":   {spec: `{routes: 1}`},
	} {
		t.Run(name, func(t *testing.T) {
			data, err := yaml.YAMLToJSON([]byte("spec: " + test.spec))
			testkit.Must(t, err)
			if diff := cmp.Diff(Parse(data), test.want); diff != "" {
				t.Errorf("(-got +want):\n%s", diff)
			}
		})
	}
}

func FuzzParse(f *testing.F) {
	f.Add("{\"spec\": {\"routes\": [{\"match\": \"Host(`a`, `b`)\", \"services\": [{\"name\": \"a@b\", \"port\": 1}]}]}}")
	f.Fuzz(func(t *testing.T, data string) {
		for _, b := range Parse([]byte(data)).Backends {
			if strings.Contains(b.Name, "@") {
				t.Errorf("got the backend %q, which is no Service", b.Name)
			}
		}
	})
}
