package serviceproxy

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubernetes/pkg/proxy"

	"github.com/holdfast-dev/holdfast/internal/kube/portlist"
)

// portInfo is what the change tracker stores for a port of a Service.
type portInfo struct {
	*proxy.BaseServicePortInfo
	uid      types.UID
	created  time.Time
	selector map[string]string
	// hostBalanced is whether the host acts as the Service's load balancer.
	hostBalanced bool
	pin          pin
	clients      clients
	choices      portlist.Choices
}

func (c Config) newPortInfo(port *v1.ServicePort, service *v1.Service, base *proxy.BaseServicePortInfo) proxy.ServicePort {
	return &portInfo{
		BaseServicePortInfo: base,
		uid:                 service.UID,
		created:             service.CreationTimestamp.Time,
		selector:            service.Spec.Selector,
		hostBalanced:        c.isHostBalanced(service),
		pin:                 c.Network.pin(service),
		clients:             c.Network.clients(service),
		choices:             portlist.ParseChoices(service.Annotations[portlist.ChoicesAnnotation], port.Port, port.Protocol),
	}
}

// UsesClusterEndpoints and UsesLocalEndpoints make proxy.CategorizeEndpoints return
// both sets. The base type would wait for a load balancer's status.
func (*portInfo) UsesClusterEndpoints() bool { return true }
func (*portInfo) UsesLocalEndpoints() bool   { return true }

// A frontend is a destination that clients connect to.
type frontend struct {
	protocol string     // tcp, udp or sctp
	addr     netip.Addr // the zero value stands for every address of the host
	port     uint16
}

// An exposure is a frontend of a Service other than its cluster IP: a node port, an external IP, or a port of
// its load balancer.
type exposure struct {
	frontend
	// loadBalancer is whether the Service's load balancer status depends on it.
	loadBalancer bool
	condition    condition
}

// A servicePort is one port of a Service with its endpoints. It is immutable.
type servicePort struct {
	service   types.NamespacedName
	uid       types.UID
	name      string // namespace/name:port
	created   time.Time
	selector  map[string]string
	clusterIP frontend
	exposures []exposure
	// clients applies to every exposure. Unlike in a cloud, no firewall stands before a node port or an external IP.
	clients clients
	// hostBalanced is whether the host acts as the Service's load balancer.
	hostBalanced bool
	// affinity is the timeout of ClientIP session affinity in seconds, or 0.
	affinity int
	// internal and external are the endpoints for new connections to clusterIP and
	// to the exposures. They differ only if the two traffic policies do.
	internal, external []netip.AddrPort
	// serving also has the terminating endpoints that still serve existing flows.
	serving []netip.AddrPort
	// active are the addresses of the ready endpoints that are not terminating.
	active []netip.Addr
}

func newServicePort(name proxy.ServicePortName, info *portInfo, endpoints []proxy.Endpoint, nodeName string) *servicePort {
	protocol := strings.ToLower(string(info.Protocol()))
	port := uint16(info.Port())
	s := &servicePort{
		service: name.NamespacedName, uid: info.uid, name: name.String(), created: info.created, selector: info.selector,
		clusterIP: frontend{protocol, toAddr(info.ClusterIP()), port}, clients: info.clients, affinity: info.StickyMaxAgeSeconds(),
	}
	if info.NodePort() != 0 {
		e := exposure{frontend: frontend{protocol: protocol, port: uint16(info.NodePort())}, condition: listedIf(info.choices.NodePort)}
		if info.choices.Allocated {
			e.condition = optional
		}
		s.exposures = append(s.exposures, e)
	}

	balanced := func(addr netip.Addr) exposure {
		return exposure{frontend: frontend{protocol, addr, port}, loadBalancer: info.hostBalanced, condition: listedIf(info.choices.Port)}
	}
	switch {
	case !info.hostBalanced:
		for _, ip := range info.LoadBalancerVIPs() {
			s.exposures = append(s.exposures, balanced(toAddr(ip)))
		}
	case !info.pin.set:
		s.exposures = append(s.exposures, balanced(netip.Addr{}))
	default:
		for _, addr := range info.pin.addresses {
			s.exposures = append(s.exposures, balanced(addr))
		}
	}

	s.hostBalanced = info.hostBalanced
	for _, ip := range info.ExternalIPs() {
		e := exposure{frontend: frontend{protocol, toAddr(ip), port}, condition: listedIf(info.choices.Port)}
		if info.choices.ExternalIPs {
			e.condition = never
		}
		s.exposures = append(s.exposures, e)
	}

	cluster, local, _, _ := proxy.CategorizeEndpoints(endpoints, info, nodeName, nil)
	s.internal = addrPorts(cluster)
	s.external = addrPorts(cluster)
	if info.InternalPolicyLocal() {
		s.internal = addrPorts(local)
	}
	if info.ExternalPolicyLocal() {
		s.external = addrPorts(local)
	}

	for _, e := range endpoints {
		target, err := netip.ParseAddrPort(e.String())
		isUsable := e.IsServing() || e.IsReady()
		if err != nil || !isUsable {
			continue
		}
		s.serving = append(s.serving, target)
		if e.IsReady() && !e.IsTerminating() {
			s.active = append(s.active, target.Addr())
		}
	}
	return s
}

// oldestFirst is the order in which Services get a port that has no holder.
func oldestFirst(a, b *servicePort) int {
	return cmp.Or(a.created.Compare(b.created), cmp.Compare(a.name, b.name), cmp.Compare(a.clusterIP.protocol, b.clusterIP.protocol))
}

func toAddr(ip net.IP) netip.Addr {
	addr, _ := netip.AddrFromSlice(ip)
	return addr.Unmap()
}

func addrPorts(endpoints []proxy.Endpoint) []netip.AddrPort {
	var out []netip.AddrPort
	for _, e := range endpoints {
		if target, err := netip.ParseAddrPort(e.String()); err == nil {
			out = append(out, target)
		}
	}
	slices.SortFunc(out, netip.AddrPort.Compare)
	return out
}
