package rules

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/holdfast-dev/holdfast/internal/kube/route"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/customstatus"
)

func TestRoutes(t *testing.T) {
	const prefix = "warning IngressServiceMissing HTTPRoute ns/r: "
	for name, tc := range map[string]struct {
		backend route.Backend
		age     time.Duration
		want    string
	}{
		"a number":          {route.Backend{Name: "web", Port: intstr.FromInt32(80)}, time.Hour, ""},
		"a name":            {route.Backend{Namespace: "ns", Name: "web", Port: intstr.FromString("http")}, time.Hour, ""},
		"no port":           {route.Backend{Name: "web"}, time.Hour, ""},
		"a missing port":    {route.Backend{Name: "web", Port: intstr.FromInt32(81)}, time.Hour, prefix + "Service web has no port 81"},
		"a missing Service": {route.Backend{Name: "wbe"}, time.Hour, prefix + "its namespace has no Service named wbe"},
		"another namespace": {route.Backend{Namespace: "shop", Name: "web"}, time.Hour, prefix + "namespace shop has no Service named web"},
		"a new route":       {route.Backend{Name: "wbe"}, time.Second, ""},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(t, object("v1", "Service", "web", "", "spec: {ports: [{name: http, port: 80}]}"))
			in.Resources = []customstatus.Resource{{
				Object: health.Object{Kind: "HTTPRoute", Namespace: "ns", Name: "r"},
				Since:  now.Add(-tc.age), Route: &route.Route{Backends: []route.Backend{tc.backend}},
			}}
			expect(t, in, tc.want)
		})
	}
}

func TestIngressToExternalName(t *testing.T) {
	const traefik = "traefik.io/ingress-controller"
	const warning = "warning IngressServiceMissing Ingress ns/nas: Service nas has the type ExternalName, for which Traefik responds with 404"
	for name, tc := range map[string]struct{ controller, args, want string }{
		"Traefik's default":    {traefik, "--providers.kubernetesingress", warning},
		"another provider":     {traefik, "--providers.kubernetesingress=true, --providers.kubernetescrd.allowExternalNameServices", warning},
		"allowed":              {traefik, "--providers.kubernetesingress, --providers.kubernetesingress.allowExternalNameServices=true", ""},
		"configured by a file": {traefik, "--configfile=/etc/traefik.yaml", ""},
		"another controller":   {"k8s.io/ingress-nginx", "--providers.kubernetesingress", ""},
	} {
		t.Run(name, func(t *testing.T) {
			expect(t, input(t,
				object("networking.k8s.io/v1", "IngressClass", "c", "", "spec: {controller: "+tc.controller+"}"),
				object("v1", "Pod", "traefik", "", "spec: {containers: [{name: c, args: ["+tc.args+"]}]}, status: {phase: Running, conditions: [{type: Ready, status: 'True'}]}"),
				object("v1", "Service", "nas", "", "spec: {type: ExternalName, externalName: nas.example.com}"),
				object("networking.k8s.io/v1", "Ingress", "nas", "", "spec: {ingressClassName: c, defaultBackend: {service: {name: nas, port: {number: 80}}}}"),
			), tc.want)
		})
	}
}
