// Package portchoice records which of a Service's ports on the host a limited user has chosen.
//
// A choice is a part of a Service that decides where the Service is published: a port, its node port, the external
// IPs, and the load balancer with its requested addresses. A choice is untrusted from the write in which a limited
// user sets it until it is removed or an administrator changes it. So a limited user who edits another field takes
// nothing from the owner's Service, and an administrator who edits another field vouches for nothing.
//
// The embedded API stores the untrusted choices in [Annotation], and the Service proxy reads them. Everything here
// is a pure function.
package portchoice

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
)

// Annotation has the names of a Service's untrusted choices, separated by commas, or [All] or [None].
const Annotation = "holdfast.dev/untrusted-ports"

const (
	// All is the value of a Service that a limited user has created.
	All = "all"
	// None is the value with which a [Voucher] trusts a Service as it is. Removing the annotation does not
	// do that, because a limited user can forge the records that make "kubectl apply" remove a field.
	None = "none"
)

// A Writer is the kind of client that writes a Service.
type Writer int

const (
	// LimitedUser is any client but an administrator.
	LimitedUser Writer = iota
	// Administrator is trusted with the choices that it changes. That includes the node, which applies the same files
	// and charts again and again. So a value of [Annotation] in those cannot vouch for what a user has added since.
	Administrator
	// Voucher is an administrator's "kubectl annotate".
	Voucher
)

// The names of the choices that apply to all ports.
const (
	externalIPs    = "externalIPs"
	loadBalancer   = "loadBalancer"
	loadBalancerIP = "loadBalancerIP" // the addresses in effect, or none
	addressPrefix  = "address:"       // and the name of a field that requests addresses
)

const nodePortSuffix = "/nodePort"

func portName(port *v1.ServicePort) string { return fmt.Sprintf("%d/%s", port.Port, port.Protocol) }

func nodePortName(port *v1.ServicePort) string { return portName(port) + nodePortSuffix }

// Untrusted says which of the ways to publish one port of a Service rest on a limited user's choice.
type Untrusted struct{ NodePort, LoadBalancer, ExternalIPs bool }

// Of returns what is untrusted about a port of a Service.
func Of(service *v1.Service, port *v1.ServicePort) Untrusted {
	record := service.Annotations[Annotation]
	list := "," + record + ","
	has := func(name string) bool { return record == All || strings.Contains(list, ","+name+",") }
	return Untrusted{
		NodePort:     has(nodePortName(port)),
		LoadBalancer: has(portName(port)) || has(loadBalancer) || has(loadBalancerIP) || strings.Contains(list, ","+addressPrefix),
		ExternalIPs:  has(portName(port)) || has(externalIPs),
	}
}

// HasUntrustedNodePort reports whether a limited user may have chosen one of a Service's node ports.
func HasUntrustedNodePort(service metav1.Object) bool {
	record := service.GetAnnotations()[Annotation]
	return record == All || strings.Contains(record, nodePortSuffix)
}

// Record returns the value of [Annotation] after a write of next, or "" for no annotation. old is empty for a creation.
func Record(old, next *v1.Service, writer Writer) string {
	stored, requested := old.Annotations[Annotation], next.Annotations[Annotation]
	addsNoTrust := stored == "" || requested == All
	if requested != "" && requested != stored && (writer == Voucher || writer == Administrator && addsNoTrust) {
		return requested
	}

	next = withKeptNodePorts(next, old)
	before, after := choices(old), choices(next)
	listed := sets.New(strings.Split(stored, ",")...)
	wasUntrusted := func(name string) bool { return stored == All || listed.Has(name) }
	inherited := inheritedChoices(old, next, wasUntrusted)
	var untrusted []string
	for _, name := range slices.Sorted(maps.Keys(after)) {
		previous, existed := before[name]
		isUntrusted := writer == LimitedUser || inherited.Has(name)
		if existed && previous == after[name] {
			isUntrusted = wasUntrusted(name)
		}
		if isUntrusted {
			untrusted = append(untrusted, name)
		}
	}

	switch {
	case len(untrusted) == 0 && stored == None:
		return None // The owner's file may have this value.
	case len(untrusted) > 0 && len(untrusted) == len(after):
		return All
	}
	return strings.Join(untrusted, ",")
}

// inheritedChoices returns the names of the choices of next that have the number of an untrusted port or node port of
// old. The node's repair can give such a number another name: it may restore the port next to a user's node port, or
// remove a protocol that the user has attributed to the node in managedFields.
func inheritedChoices(old, next *v1.Service, wasUntrusted func(name string) bool) sets.Set[string] {
	ports, nodePorts := sets.New[int32](), sets.New[int32]()
	for _, port := range old.Spec.Ports {
		if wasUntrusted(portName(&port)) {
			ports.Insert(port.Port)
		}
		if port.NodePort != 0 && wasUntrusted(nodePortName(&port)) {
			nodePorts.Insert(port.NodePort)
		}
	}

	names := sets.New[string]()
	for _, port := range next.Spec.Ports {
		if ports.Has(port.Port) {
			names.Insert(portName(&port))
		}
		if nodePorts.Has(port.NodePort) {
			names.Insert(nodePortName(&port))
		}
	}
	return names
}

// choices returns the values of a Service's choices by their names. A field that is set counts even while it has
// no effect, because the node may give it one when it restores the type or another field from the owner's file.
func choices(service *v1.Service) map[string]string {
	spec := &service.Spec
	values := map[string]string{}
	if len(spec.ExternalIPs) > 0 {
		values[externalIPs] = strings.Join(spec.ExternalIPs, ",")
	}
	if spec.Type == v1.ServiceTypeLoadBalancer {
		values[loadBalancer] = ptr.Deref(spec.LoadBalancerClass, "")
		values[loadBalancerIP] = loadbalancer.RequestedAddresses(service)
	}
	for field, value := range loadbalancer.AddressFields(service) {
		if value != "" {
			values[addressPrefix+field] = value
		}
	}

	for _, port := range spec.Ports {
		values[portName(&port)] = ""
		if allocatesNodePorts(service) || port.NodePort != 0 {
			values[nodePortName(&port)] = strconv.Itoa(int(port.NodePort)) // 0 is a port that the API is about to allocate.
		}
	}
	return values
}

func allocatesNodePorts(service *v1.Service) bool {
	if service.Spec.Type == v1.ServiceTypeLoadBalancer {
		return ptr.Deref(service.Spec.AllocateLoadBalancerNodePorts, true)
	}
	return service.Spec.Type == v1.ServiceTypeNodePort
}

// withKeptNodePorts returns next with the node ports that the API fills in after admission: a port without a node
// port keeps that of the old port with its name, unless another port requests it.
func withKeptNodePorts(next, old *v1.Service) *v1.Service {
	if !allocatesNodePorts(old) || !allocatesNodePorts(next) {
		return next
	}
	byName := map[string]int32{}
	for _, port := range old.Spec.Ports {
		byName[port.Name] = port.NodePort
	}
	requested := sets.New[int32]()
	for _, port := range next.Spec.Ports {
		requested.Insert(port.NodePort)
	}

	next = next.DeepCopy()
	for i, port := range next.Spec.Ports {
		if kept := byName[port.Name]; port.NodePort == 0 && !requested.Has(kept) {
			next.Spec.Ports[i].NodePort = kept
		}
	}
	return next
}
