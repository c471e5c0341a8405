package localapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/warning"
	core "k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
)

// This file has the rule that only the owner chooses ports of the host. A limited user's write may keep what a Service
// publishes already, and may add the ports that the namespace lists.

// anyNodePort stands for a node port that the API is about to allocate.
var anyNodePort = portlist.Range{First: int32(nodePorts.Base), Last: int32(nodePorts.Base + nodePorts.Size - 1)}

// A publication is one way in which a port of a Service is reached from outside.
type publication struct {
	ports    portlist.Range
	protocol core.Protocol
	// addresses identifies the addresses that have the port.
	addresses string
}

func publicationsOf(service *core.Service, port core.ServicePort) []publication {
	spec := &service.Spec
	var all []publication
	add := func(ports portlist.Range, addresses string) {
		all = append(all, publication{ports, port.Protocol, addresses})
	}

	if len(spec.ExternalIPs) > 0 { //nolint:staticcheck // deprecated, but still served
		add(portlist.Port(port.Port), "external")
	}
	if spec.Type == core.ServiceTypeLoadBalancer {
		add(portlist.Port(port.Port), fmt.Sprintf("load balancer %q at %q", ptr.Deref(spec.LoadBalancerClass, ""), requestedAddresses(service)))
	}
	switch {
	case port.NodePort == 0 && allocatesNodePorts(service):
		add(anyNodePort, "node")
	case port.NodePort != 0 && (spec.Type == core.ServiceTypeLoadBalancer || spec.Type == core.ServiceTypeNodePort):
		add(portlist.Port(port.NodePort), "node")
	}
	return all
}

func requestedAddresses(service *core.Service) string {
	return loadbalancer.RequestedAddresses(&corev1.Service{ObjectMeta: service.ObjectMeta, Spec: corev1.ServiceSpec{LoadBalancerIP: service.Spec.LoadBalancerIP}})
}

// unlistedPorts returns, by the index of each port of service, the ports of the host that a write would newly publish
// although they are not listed.
func unlistedPorts(service, old *core.Service, listed portlist.List) map[int][]portlist.Range {
	published := sets.New[publication]()
	for _, port := range old.Spec.Ports {
		published.Insert(publicationsOf(old, port)...)
	}
	unlisted := map[int][]portlist.Range{}
	for i, port := range service.Spec.Ports {
		for _, p := range publicationsOf(service, port) {
			if !published.Has(p) && !listed.Has(p.ports) {
				unlisted[i] = append(unlisted[i], p.ports)
			}
		}
	}
	return unlisted
}

// limitPorts returns why a limited user may not write a Service, or nil. It turns off the allocation of a
// LoadBalancer's node ports, which is on by default, and which the host's load balancer does not need.
func limitPorts(service, old *core.Service, namespace *corev1.Namespace) error {
	if !sets.New(old.Spec.ExternalIPs...).HasAll(service.Spec.ExternalIPs...) { //nolint:staticcheck // deprecated, but still served
		return errors.New("spec.externalIPs: only the node's owner may set external IPs in this namespace; use the type LoadBalancer")
	}
	// A request for an address takes it from the Service that has the port on all addresses.
	if requested := requestedAddresses(service); requested != "" && requested != requestedAddresses(old) {
		return errors.New("only the node's owner may request an address in this namespace; remove spec.loadBalancerIP or the annotation that requests it")
	}

	listed := portlist.Of(namespace)
	keepNodePorts(service, old)
	needsNodePort := slices.ContainsFunc(service.Spec.Ports, func(p core.ServicePort) bool { return p.NodePort == 0 })
	if service.Spec.Type == core.ServiceTypeLoadBalancer && needsNodePort && !listed.Has(anyNodePort) {
		service.Spec.AllocateLoadBalancerNodePorts = new(false)
	}

	var ranges []portlist.Range
	for _, ports := range unlistedPorts(service, old, listed) {
		ranges = append(ranges, ports...)
	}
	missing := portlist.List{}.With(ranges...)
	switch allow := portlist.AllowCommand(namespace, missing); {
	case missing.Has(anyNodePort):
		return fmt.Errorf("spec.ports: set each nodePort to a port that the node's owner has listed for this namespace; to allow any node port, the owner runs %q", allow)
	case len(missing) > 0:
		return fmt.Errorf("spec.ports: the node's owner has not listed port %s of the host for this namespace; to allow it, the owner runs %q", missing, allow)
	}
	return nil
}

// admitApply handles an administrator's write. A server-side apply leaves the ports of other writers in a Service, so
// it would publish a port that a limited user has added while the type was ClusterIP. Such a port is removed.
func (p *limitedUsersPlugin) admitApply(ctx context.Context, a admission.Attributes, service, old *core.Service) error {
	options, isUpdate := a.GetOperationOptions().(*metav1.UpdateOptions)
	if !isUpdate || a.GetSubresource() != "" {
		return nil
	}
	applied := appliedPorts(service, options.FieldManager)
	if len(applied) == 0 {
		return nil
	}
	keepUnchecked(service, old) // A user can edit managedFields so that an apply removes the annotation.

	isForeign := func(port core.ServicePort) bool {
		_, isApplied := applied[fmt.Sprintf(`k:{"port":%d,"protocol":%q}`, port.Port, port.Protocol)]
		return !isApplied && slices.ContainsFunc(old.Spec.Ports, func(o core.ServicePort) bool { return o.Port == port.Port && o.Protocol == port.Protocol })
	}
	if !slices.ContainsFunc(service.Spec.Ports, isForeign) {
		return nil
	}
	namespace, err := p.namespaceOf(ctx, a)
	if err != nil || !podsecurity.IsLimited(namespace) {
		return err
	}

	keepNodePorts(service, old)
	unlisted := unlistedPorts(service, old, portlist.Of(namespace))
	var kept []core.ServicePort
	for i, port := range service.Spec.Ports {
		if isForeign(port) && len(unlisted[i]) > 0 {
			warning.AddWarning(ctx, "", fmt.Sprintf("removed port %d, which another client has added, and which the namespace does not list", port.Port))
			continue
		}
		kept = append(kept, port)
	}
	service.Spec.Ports = kept
	return nil
}

// appliedPorts returns the keys of the ports that a field manager has applied.
func appliedPorts(service *core.Service, manager string) map[string]json.RawMessage {
	var fields struct {
		Spec struct {
			Ports map[string]json.RawMessage `json:"f:ports"`
		} `json:"f:spec"`
	}
	for _, entry := range service.ManagedFields {
		if entry.Manager == manager && entry.Operation == metav1.ManagedFieldsOperationApply && entry.Subresource == "" && entry.FieldsV1 != nil {
			_ = json.Unmarshal([]byte(entry.FieldsV1.GetRawString()), &fields) // the API has encoded it
		}
	}
	return fields.Spec.Ports
}

// keepUnchecked undoes a change of [portlist.UncheckedAnnotation].
func keepUnchecked(service, old *core.Service) {
	if record, ok := old.Annotations[portlist.UncheckedAnnotation]; ok {
		metav1.SetMetaDataAnnotation(&service.ObjectMeta, portlist.UncheckedAnnotation, record)
	} else {
		delete(service.Annotations, portlist.UncheckedAnnotation)
	}
}

func allocatesNodePorts(service *core.Service) bool {
	if service.Spec.Type == core.ServiceTypeLoadBalancer {
		return ptr.Deref(service.Spec.AllocateLoadBalancerNodePorts, true)
	}
	return service.Spec.Type == core.ServiceTypeNodePort
}

// keepNodePorts does what the API does after admission: a port without a node port keeps that of the old port with
// its name, unless another port requests it.
func keepNodePorts(service, old *core.Service) {
	if !allocatesNodePorts(old) || !allocatesNodePorts(service) {
		return
	}
	byName := map[string]int32{}
	for _, port := range old.Spec.Ports {
		byName[port.Name] = port.NodePort
	}
	requested := sets.New[int32]()
	for _, port := range service.Spec.Ports {
		requested.Insert(port.NodePort)
	}
	for i, port := range service.Spec.Ports {
		if kept := byName[port.Name]; port.NodePort == 0 && !requested.Has(kept) {
			service.Spec.Ports[i].NodePort = kept
		}
	}
}
