package workloads

import (
	"cmp"
	"net"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// SummarizeServices returns the Services, except the API's own. hostIP is the address at which
// node ports are shown.
func (o *Objects) SummarizeServices(hostIP string) []control.Service {
	var rows []control.Service
	endpoints := o.SlicesByService()
	for _, s := range o.Services {
		if s.Namespace == metav1.NamespaceDefault && s.Name == "kubernetes" {
			continue
		}
		rows = append(rows, control.Service{
			Namespace: s.Namespace,
			Name:      s.Name,
			Type:      string(s.Spec.Type),
			Addresses: addresses(s, hostIP),
			Endpoints: readyEndpoints(s, endpoints[Ref("Service", s)]),
		})
	}
	return rows
}

// addresses returns the addresses of a Service. The external addresses come before the cluster IP.
func addresses(s *v1.Service, hostIP string) []string {
	if s.Spec.Type == v1.ServiceTypeExternalName {
		return []string{s.Spec.ExternalName}
	}
	if s.Spec.ClusterIP == v1.ClusterIPNone {
		return []string{s.Name + "." + s.Namespace + ".svc"}
	}
	var external, internal []string
	for _, p := range s.Spec.Ports {
		withPort := func(host string, port int32) string {
			address := net.JoinHostPort(host, strconv.Itoa(int(port)))
			if p.Protocol != v1.ProtocolTCP {
				address += "/" + strings.ToLower(string(p.Protocol))
			}
			return address
		}
		for _, ingress := range s.Status.LoadBalancer.Ingress {
			external = append(external, withPort(cmp.Or(ingress.IP, ingress.Hostname), p.Port))
		}
		for _, ip := range s.Spec.ExternalIPs {
			external = append(external, withPort(ip, p.Port))
		}
		// A node port that was allocated for a limited user is usually not published.
		isAllocated := portlist.ParseChoices(s.Annotations[portlist.ChoicesAnnotation], p.Port, p.Protocol).Allocated
		if p.NodePort != 0 && !isAllocated && len(s.Status.LoadBalancer.Ingress) == 0 {
			external = append(external, withPort(hostIP, p.NodePort))
		}
		internal = append(internal, withPort(s.Spec.ClusterIP, p.Port))
	}
	return append(external, internal...)
}

// readyEndpoints counts the ready addresses in a Service's EndpointSlices.
func readyEndpoints(s *v1.Service, endpointSlices []*discoveryv1.EndpointSlice) int {
	ready := sets.New[string]()
	for _, slice := range endpointSlices {
		if len(slice.Ports) == 0 && len(s.Spec.Ports) > 0 {
			continue // The slice's pods have none of the target ports.
		}
		for _, e := range slice.Endpoints {
			if ptr.Deref(e.Conditions.Ready, true) {
				ready.Insert(e.Addresses...)
			}
		}
	}
	return ready.Len()
}

// SlicesByService returns the EndpointSlices that have endpoints.
func (o *Objects) SlicesByService() map[health.Object][]*discoveryv1.EndpointSlice {
	all := map[health.Object][]*discoveryv1.EndpointSlice{}
	for _, slice := range o.EndpointSlices {
		if len(slice.Endpoints) > 0 {
			service := health.Object{Kind: "Service", Namespace: slice.Namespace, Name: slice.Labels[discoveryv1.LabelServiceName]}
			all[service] = append(all[service], slice)
		}
	}
	return all
}

// Selects reports whether a Service selects the pods that have these labels.
func Selects(s *v1.Service, namespace string, podLabels map[string]string) bool {
	return s.Namespace == namespace && len(s.Spec.Selector) > 0 && labels.ValidatedSetSelector(s.Spec.Selector).Matches(labels.Set(podLabels))
}
