package localapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/warning"
	core "k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
)

// This file has the rule that only the owner chooses ports of the host. A limited user's write may keep what a Service
// publishes already, and may add the ports that the namespace lists. A node port that the user leaves to the API is no
// choice, so the write is accepted. Both kinds are recorded in [portlist.ChoicesAnnotation], and the Service proxy
// serves them only while they are listed.

// A publication is one way in which a port of a Service is reached from outside.
type publication struct {
	// port is 0 for a node port that the API is about to allocate.
	port     int32
	protocol core.Protocol
	// addresses identifies the addresses that have the port.
	addresses string
}

// nodeAddresses are the addresses of a node port.
const nodeAddresses = "node"

func publicationsOf(service *core.Service, port core.ServicePort) []publication {
	spec := &service.Spec
	var all []publication
	add := func(number int32, addresses string) {
		all = append(all, publication{number, port.Protocol, addresses})
	}

	if len(externalIPs(service)) > 0 {
		add(port.Port, "external")
	}
	if spec.Type == core.ServiceTypeLoadBalancer {
		add(port.Port, fmt.Sprintf("load balancer %q at %q", ptr.Deref(spec.LoadBalancerClass, ""), requestedAddresses(service)))
	}
	if allocatesNodePorts(service) || port.NodePort != 0 && spec.Type == core.ServiceTypeLoadBalancer {
		add(port.NodePort, nodeAddresses)
	}
	return all
}

// publications returns each publication of a stored Service, with its port.
func publications(service *core.Service) map[publication]core.ServicePort {
	all := map[publication]core.ServicePort{}
	for _, port := range service.Spec.Ports {
		for _, p := range publicationsOf(service, port) {
			all[p] = port
		}
	}
	return all
}

func externalIPs(service *core.Service) []string {
	return service.Spec.ExternalIPs //nolint:staticcheck // deprecated, but still served
}

func requestedAddresses(service *core.Service) string {
	return loadbalancer.RequestedAddresses(&corev1.Service{ObjectMeta: service.ObjectMeta, Spec: corev1.ServiceSpec{LoadBalancerIP: service.Spec.LoadBalancerIP}})
}

// limitPorts returns why a limited user may not write a Service, or nil.
func limitPorts(ctx context.Context, service, old *core.Service, namespace *corev1.Namespace) error {
	if !sets.New(externalIPs(old)...).HasAll(externalIPs(service)...) {
		return errors.New("spec.externalIPs: only the node's owner may set external IPs in this namespace; use the type LoadBalancer")
	}
	// A request for an address takes it from the Service that has the port on all addresses.
	if requested := requestedAddresses(service); requested != "" && requested != requestedAddresses(old) {
		return errors.New("only the node's owner may request an address in this namespace; remove spec.loadBalancerIP or the annotation that requests it")
	}

	listed, published := portlist.Of(namespace), publications(old)
	var unlisted []portlist.Range
	hasUnnamed := false
	for p := range publications(service) {
		switch _, isPublished := published[p]; {
		case p.port == 0:
			hasUnnamed = true
		case !isPublished && !listed.Has(portlist.Port(p.port)):
			unlisted = append(unlisted, portlist.Port(p.port))
		}
	}

	const remedy = "to publish a port, set nodePort to one that the node's owner has listed for this namespace"
	switch missing := (portlist.List{}).With(unlisted...); {
	case len(missing) > 0:
		return fmt.Errorf("spec.ports: the node's owner has not listed port %s of the host for this namespace; to allow it, the owner runs %q",
			missing, portlist.AllowCommand(namespace, missing))
	case hasUnnamed && !portlist.AppliesTo(namespace):
		return errors.New("spec.ports: " + remedy) // The Service proxy would publish the allocated port.
	case hasUnnamed:
		warning.AddWarning(ctx, "", "spec.ports: a node port that is picked at random is not published unless it is listed; "+remedy)
	}
	return nil
}

// An authorship says who has chosen the ports in one write of a Service.
type authorship struct {
	// record is the value of [portlist.ChoicesAnnotation] that applies to the old Service.
	record string
	// isForeign reports whether a new publication of a port is not the owner's choice.
	isForeign func(core.ServicePort) bool
	// definition is the owner's document of the Service, or nil. What it contains is the owner's choice.
	definition *corev1.Service
}

// recordChoices writes [portlist.ChoicesAnnotation]. A publication that the old Service has too keeps its entry.
func recordChoices(service, old *core.Service, by authorship) {
	published := publications(old)
	hasOwnersAddresses := by.definition != nil && sets.New(by.definition.Spec.ExternalIPs...).HasAll(externalIPs(service)...)
	entries := sets.New[string]()
	for _, port := range service.Spec.Ports {
		var choices portlist.Choices
		if len(externalIPs(service)) > 0 && !hasOwnersAddresses {
			choices.ExternalIPs = portlist.ParseChoices(by.record, port.Port, corev1.Protocol(port.Protocol)).ExternalIPs
		}

		for _, p := range publicationsOf(service, port) {
			var c portlist.Choices
			switch before, isPublished := published[p]; {
			case defines(by.definition, port, p):
			case isPublished:
				c = portlist.ParseChoices(by.record, before.Port, corev1.Protocol(before.Protocol))
			case by.isForeign(port):
				c = portlist.Choices{Port: true, NodePort: true, Allocated: p.port == 0}
			}
			if p.addresses == nodeAddresses {
				choices.NodePort, choices.Allocated = c.NodePort, c.Allocated
			} else {
				choices.Port = choices.Port || c.Port
			}
		}
		entries.Insert(choices.Entries(port.Port, corev1.Protocol(port.Protocol))...)
	}

	delete(service.Annotations, portlist.ChoicesAnnotation)
	if entries.Len() > 0 {
		metav1.SetMetaDataAnnotation(&service.ObjectMeta, portlist.ChoicesAnnotation, strings.Join(sets.List(entries), ","))
	}
}

// defines reports whether a document, which may be nil, asks for a publication of a port.
func defines(definition *corev1.Service, port core.ServicePort, p publication) bool {
	return definition != nil && slices.ContainsFunc(definition.Spec.Ports, func(d corev1.ServicePort) bool {
		isSamePort := d.Port == port.Port && cmp.Or(d.Protocol, corev1.ProtocolTCP) == corev1.Protocol(port.Protocol)
		hasNodePort := d.NodePort == port.NodePort || definition.Spec.Type == corev1.ServiceTypeNodePort
		return isSamePort && (p.addresses != nodeAddresses || hasNodePort)
	})
}

func hasPort(service *core.Service, port core.ServicePort) bool {
	return slices.ContainsFunc(service.Spec.Ports, func(p core.ServicePort) bool { return p.Port == port.Port && p.Protocol == port.Protocol })
}
