// Package hostport reads which ports of the host a Service or a pod requests, and compares such requests.
//
// Everything here is a pure function. Package portregistry decides which requests are granted.
package hostport

import (
	"cmp"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A Port is a port of the host.
type Port struct {
	Protocol v1.Protocol `json:"protocol"`
	Number   int32       `json:"number"`
	// Addr is an unspecified address for all addresses of one IP family, and zero for those of both.
	Addr netip.Addr `json:"address,omitzero"`
}

// IsWildcard reports whether p is on all addresses of at least one IP family.
func (p Port) IsWildcard() bool { return !p.Addr.IsValid() || p.Addr.IsUnspecified() }

// SameNumber reports whether p and q differ at most in their addresses.
func (p Port) SameNumber(q Port) bool { return p.Protocol == q.Protocol && p.Number == q.Number }

// Covers reports whether p includes q on all addresses of q.
func (p Port) Covers(q Port) bool {
	if !p.SameNumber(q) {
		return false
	}
	coversFamily := p.Addr.IsUnspecified() && p.Addr.BitLen() == q.Addr.BitLen()
	return !p.Addr.IsValid() || p.Addr == q.Addr || coversFamily
}

// Overlaps reports whether p and q are the same port on some address.
func (p Port) Overlaps(q Port) bool { return p.Covers(q) || q.Covers(p) }

func (p Port) String() string {
	place := "the host"
	if !p.IsWildcard() {
		place = p.Addr.String()
	}
	return fmt.Sprintf("%s port %d of %s", p.Protocol, p.Number, place)
}

// A Request is a port with the object that requests it.
type Request struct {
	Port
	// Owner is a Service, a workload or a pod.
	Owner health.Object `json:"owner"`
	// Labels are the labels of the pods, or the selector of a Service.
	Labels labels.Set `json:"labels,omitempty"`
	// HostNetwork is set if the pods listen on the port themselves.
	HostNetwork bool `json:"hostNetwork,omitempty"`
}

// IsService reports whether the owner is a Service.
func (r Request) IsService() bool { return r.Owner.Kind == "Service" }

// HasSameBackends reports whether two requests lead to the same pods: they have one owner, or one of them is of a
// Service that selects the pods of the other.
func (r Request) HasSameBackends(other Request) bool {
	return r.Owner == other.Owner || r.selects(other) || other.selects(r)
}

func (r Request) selects(pods Request) bool {
	return r.IsService() && !pods.IsService() && r.Owner.Namespace == pods.Owner.Namespace &&
		len(r.Labels) > 0 && labels.ValidatedSetSelector(r.Labels).Matches(pods.Labels)
}

// Displaces reports whether granting r would take clients from holder.
func (r Request) Displaces(holder Request) bool {
	// A Service on all addresses leaves out a single address that is taken.
	canShare := r.IsService() && r.IsWildcard() && !holder.IsWildcard()
	return r.Overlaps(holder.Port) && !r.HasSameBackends(holder) && !canShare
}

// MayShare reports whether r is of a Service that requests one address, and holder of a Service on all addresses. The
// holder then leaves that address to r, unless it is the node's own.
func (r Request) MayShare(holder Request) bool {
	return r.IsService() && !r.IsWildcard() && holder.IsService() && holder.IsWildcard()
}

// ShareRemedy is the remedy for a LoadBalancer whose port another Service has.
const ShareRemedy = "choose another port; or, to share this one, add a further address to the host, and request it in this Service's spec.loadBalancerIP"

// OfPod returns the requests of a pod, or of the pod template of owner.
func OfPod(owner health.Object, podLabels labels.Set, spec *v1.PodSpec) []Request {
	sidecars := slices.DeleteFunc(slices.Clone(spec.InitContainers), func(c v1.Container) bool { return c.RestartPolicy == nil })

	var requests []Request
	for _, c := range slices.Concat(sidecars, spec.Containers) {
		for _, p := range c.Ports {
			port := Port{Protocol: cmp.Or(p.Protocol, v1.ProtocolTCP), Number: p.HostPort, Addr: parseAddr(p.HostIP)}
			if spec.HostNetwork {
				port.Number = p.ContainerPort // The API sets this default only in pods, not in templates.
			}
			if port.Number != 0 {
				requests = append(requests, Request{Port: port, Owner: owner, Labels: podLabels, HostNetwork: spec.HostNetwork})
			}
		}
	}
	return requests
}

// OfLoadBalancer returns the requests of a Service whose load balancer is the host. It omits node ports, which
// the API allocates.
func OfLoadBalancer(owner health.Object, service *v1.Service) []Request {
	if !loadbalancer.IsDefault(service) {
		return nil
	}
	wildcard := netip.IPv4Unspecified()
	if slices.Equal(service.Spec.IPFamilies, []v1.IPFamily{v1.IPv6Protocol}) {
		wildcard = netip.IPv6Unspecified()
	}

	var requests []Request
	for address := range strings.SplitSeq(loadbalancer.RequestedAddresses(service), ",") {
		for _, p := range service.Spec.Ports {
			port := Port{Protocol: cmp.Or(p.Protocol, v1.ProtocolTCP), Number: p.Port, Addr: cmp.Or(parseAddr(address), wildcard)}
			requests = append(requests, Request{Port: port, Owner: owner, Labels: service.Spec.Selector})
		}
	}
	return requests
}

// parseAddr returns zero for text that is not an address.
func parseAddr(text string) netip.Addr {
	addr, _ := netip.ParseAddr(strings.TrimSpace(text))
	return addr.Unmap()
}

// A Conflict is a request for a port that is in use.
type Conflict struct {
	Request
	// Holder is the object that has the port. It is zero if Process describes a process that listens on it.
	Holder  health.Object
	Process string
	// Closed is set if the process has just stopped listening, and may only be restarting.
	Closed bool
}

func (c Conflict) Error() string {
	if c.Closed {
		return fmt.Sprintf("%s is no longer used by %s, but is reserved for up to a minute in case that process restarts", c.Port, c.Process)
	}
	return fmt.Sprintf("%s is already used by %s", c.Port, cmp.Or(c.Process, c.Holder.String()))
}

var holderPattern = regexp.MustCompile(`is already used by ([A-Z]\w+ [a-z0-9-]+/[a-z0-9.-]*[a-z0-9])`)

// HolderIn returns the object that a message about a conflict names as the holder of the port.
func HolderIn(message string) (health.Object, bool) {
	match := holderPattern.FindStringSubmatch(message)
	if match == nil {
		return health.Object{}, false
	}
	return health.ParseObject(match[1]), true
}

// EndsWith reports whether the holder gives the port up if it withdraws the requests in released.
func (c Conflict) EndsWith(released []Request) bool {
	return slices.ContainsFunc(released, func(r Request) bool { return r.Owner == c.Holder && r.Overlaps(c.Port) })
}

// A Reservation has the requests in the applied revision of an application.
type Reservation struct {
	Application string
	Requests    []Request
	// Partial is set if the revision may have further requests, because some of its objects are not known yet.
	Partial bool
}
