// Package route reads the host names and Services of the custom resources that do the work of an Ingress: the
// Gateway API's HTTPRoute and Traefik's IngressRoute.
package route

import (
	"encoding/json"
	"regexp"
	"strings"

	"k8s.io/apimachinery/pkg/util/intstr"
)

// A Route leads the requests for some host names to Services.
type Route struct {
	Hosts    []string
	Backends []Backend
}

// A Backend is a port of a Service.
type Backend struct {
	// Namespace is empty for the namespace of the route.
	Namespace, Name string
	// Port is a number or a name. It is zero if the route names no port.
	Port intstr.IntOrString
}

var (
	// hostRule matches the arguments of a Host matcher in a rule of Traefik, unless the matcher is negated.
	hostRule = regexp.MustCompile(`(?:^|[^!\w])Host\(([^)]*)\)`)
	argument = regexp.MustCompile("[^`\", ]+")
)

// Is reports whether the objects of a kind are routes.
func Is(group, kind string) bool {
	isTraefik := group == "traefik.io" || group == "traefik.containo.us"
	return (isTraefik && kind == "IngressRoute") || (group == "gateway.networking.k8s.io" && kind == "HTTPRoute")
}

// Parse reads the JSON of a route. It omits the backends that are no Services.
func Parse(data []byte) Route {
	type reference struct {
		Backend
		Group, Kind string
	}
	var object struct {
		Spec struct {
			// These are the fields of an HTTPRoute.
			Hostnames []string
			Rules     []struct{ BackendRefs []reference }
			// This is the field of an IngressRoute.
			Routes []struct {
				Match    string
				Services []reference
			}
		}
	}
	_ = json.Unmarshal(data, &object) // The API reports a field of the wrong type.

	r := Route{Hosts: object.Spec.Hostnames}
	var references []reference
	for _, rule := range object.Spec.Rules {
		references = append(references, rule.BackendRefs...)
	}
	for _, rule := range object.Spec.Routes {
		references = append(references, rule.Services...)
		for _, match := range hostRule.FindAllStringSubmatch(rule.Match, -1) {
			r.Hosts = append(r.Hosts, argument.FindAllString(match[1], -1)...)
		}
	}

	for _, ref := range references {
		// A name such as api@internal refers to another provider of Traefik.
		if ref.Group == "" && (ref.Kind == "" || ref.Kind == "Service") && !strings.Contains(ref.Name, "@") {
			r.Backends = append(r.Backends, ref.Backend)
		}
	}
	return r
}
