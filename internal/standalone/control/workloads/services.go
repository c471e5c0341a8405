package workloads

import (
	"cmp"
	"fmt"
	"net"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/advice"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

// SummarizeServices returns the Services, except the API's own. hostIP is the address at which
// node ports are shown.
func (o *Objects) SummarizeServices(hostIP string) []control.Service {
	var rows []control.Service
	endpoints := o.slicesByService()
	for _, s := range o.Services {
		if s.Namespace == metav1.NamespaceDefault && s.Name == "kubernetes" {
			continue
		}
		rows = append(rows, control.Service{
			Namespace: s.Namespace, Name: s.Name, Type: string(s.Spec.Type), Addresses: addresses(s, hostIP),
			Endpoints: readyEndpoints(s, endpoints[cache.MetaObjectToName(s)]),
		})
	}
	return rows
}

// addresses returns where a Service is reached, from the outside in.
func addresses(s *v1.Service, hostIP string) []string {
	if s.Spec.Type == v1.ServiceTypeExternalName {
		return []string{s.Spec.ExternalName}
	}
	if s.Spec.ClusterIP == v1.ClusterIPNone {
		return []string{s.Name + "." + s.Namespace + ".svc"}
	}
	var external, internal []string
	for _, p := range s.Spec.Ports {
		at := func(host string, port int32) string {
			address := net.JoinHostPort(host, strconv.Itoa(int(port)))
			if p.Protocol != v1.ProtocolTCP {
				address += "/" + strings.ToLower(string(p.Protocol))
			}
			return address
		}
		for _, ingress := range s.Status.LoadBalancer.Ingress {
			external = append(external, at(cmp.Or(ingress.IP, ingress.Hostname), p.Port))
		}
		for _, ip := range s.Spec.ExternalIPs {
			external = append(external, at(ip, p.Port))
		}
		if p.NodePort != 0 && len(s.Status.LoadBalancer.Ingress) == 0 {
			external = append(external, at(hostIP, p.NodePort))
		}
		internal = append(internal, at(s.Spec.ClusterIP, p.Port))
	}
	return append(external, internal...)
}

func readyEndpoints(s *v1.Service, own []*discoveryv1.EndpointSlice) int {
	ready := sets.New[string]()
	for _, slice := range own {
		if len(slice.Ports) == 0 && len(s.Spec.Ports) > 0 {
			continue // its pods have none of the target ports
		}
		for _, e := range slice.Endpoints {
			if ptr.Deref(e.Conditions.Ready, true) {
				ready.Insert(e.Addresses...)
			}
		}
	}
	return ready.Len()
}

// slicesByService returns the EndpointSlices that have endpoints.
func (o *Objects) slicesByService() map[cache.ObjectName][]*discoveryv1.EndpointSlice {
	all := map[cache.ObjectName][]*discoveryv1.EndpointSlice{}
	for _, slice := range o.EndpointSlices {
		if len(slice.Endpoints) > 0 {
			service := cache.NewObjectName(slice.Namespace, slice.Labels[discoveryv1.LabelServiceName])
			all[service] = append(all[service], slice)
		}
	}
	return all
}

// missingPorts returns a warning for each named target port that none of a Service's pods has.
func missingPorts(s *v1.Service, own []*discoveryv1.EndpointSlice) []health.Problem {
	served := sets.New[string]()
	for _, slice := range own {
		for _, p := range slice.Ports {
			served.Insert(ptr.Deref(p.Name, ""))
		}
	}
	var warnings []health.Problem
	for i, p := range s.Spec.Ports {
		if len(own) > 0 && p.TargetPort.StrVal != "" && !served.Has(p.Name) {
			warnings = append(warnings, health.Problem{
				Object: health.Object{Kind: "Service", Namespace: s.Namespace, Name: s.Name}, Field: fmt.Sprintf("spec.ports[%d].targetPort", i),
				Message: fmt.Sprintf("no selected pod has a port named %q", p.TargetPort.StrVal), Hint: "name the container's port, or use its number",
			})
		}
	}
	return warnings
}

// Warnings returns the objects, and the ports of Services, that have no effect on this node.
func (o *Objects) Warnings() []health.Problem {
	var warnings []health.Problem
	var classes []networkingv1.IngressClass
	for _, class := range o.IngressClasses {
		classes = append(classes, *class)
	}
	for _, i := range o.Ingresses {
		if message := advice.Ingress(i.Namespace+"/"+i.Name, i.Spec.IngressClassName, classes); message != "" {
			warnings = append(warnings, health.Problem{Message: message})
		}
	}
	for _, p := range o.NetworkPolicies {
		warnings = append(warnings, health.Problem{Message: advice.NetworkPolicy(p.Namespace + "/" + p.Name)})
	}
	endpoints := o.slicesByService()
	for _, s := range o.Services {
		warnings = append(warnings, missingPorts(s, endpoints[cache.MetaObjectToName(s)])...)
	}
	return warnings
}
