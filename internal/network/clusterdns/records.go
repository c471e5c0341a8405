package clusterdns

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/zonefile"
)

// kubeDNS is the Service by whose name charts refer to the cluster's resolver, for
// example in the resolver directive of nginx.
var kubeDNS = types.NamespacedName{Namespace: "kube-system", Name: "kube-dns"}

// records returns the sorted records of the cluster, as CoreDNS's kubernetes plugin has them. server
// is the resolver address that pods use.
func records(services []*v1.Service, endpointSlices []*discoveryv1.EndpointSlice, server netip.Addr) []zonefile.Record {
	byService := map[types.NamespacedName][]*discoveryv1.EndpointSlice{}
	for _, slice := range endpointSlices {
		key := sliceService(slice)
		byService[key] = append(byService[key], slice)
	}

	var set recordSet
	hasKubeDNS := false
	for _, service := range services {
		key := types.NamespacedName{Namespace: service.Namespace, Name: service.Name}
		if key == kubeDNS {
			hasKubeDNS = true
		}
		name := zonefile.ServiceName(key.Namespace, key.Name)
		if service.Spec.Type == v1.ServiceTypeExternalName {
			set.addAlias(name, service.Spec.ExternalName)
			continue
		}
		set.addClusterIPs(name, service)
		for _, slice := range byService[key] {
			set.addEndpoints(name, slice, service.Spec.ClusterIP == v1.ClusterIPNone)
		}
	}

	if !hasKubeDNS {
		set.add(zonefile.AddressRecord(zonefile.ServiceName(kubeDNS.Namespace, kubeDNS.Name), server))
	}
	slices.SortFunc(set, func(a, b zonefile.Record) int {
		if a.Name != b.Name {
			return cmp.Compare(a.Name, b.Name)
		}
		return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Value, b.Value), cmp.Compare(a.Port, b.Port))
	})
	return slices.Compact(set)
}

func sliceService(slice *discoveryv1.EndpointSlice) types.NamespacedName {
	return types.NamespacedName{Namespace: slice.Namespace, Name: slice.Labels[discoveryv1.LabelServiceName]}
}

// A recordSet collects records. It may contain duplicates.
type recordSet []zonefile.Record

func (s *recordSet) add(records ...zonefile.Record) { *s = append(*s, records...) }

// A port is a port of a Service or an EndpointSlice. Its number is 0 if it has none.
type port struct {
	name     string
	protocol v1.Protocol
	number   int32
}

// addAlias adds the record of an ExternalName Service. It adds nothing if the target is an IP address.
func (s *recordSet) addAlias(name, target string) {
	if _, err := netip.ParseAddr(target); err != nil {
		s.add(zonefile.Record{Name: name, Type: zonefile.CNAME, Value: strings.TrimSuffix(target, ".") + "."})
	}
}

func (s *recordSet) addClusterIPs(name string, service *v1.Service) {
	var ports []port
	for _, p := range service.Spec.Ports {
		ports = append(ports, port{p.Name, p.Protocol, p.Port})
	}
	for _, ip := range append([]string{service.Spec.ClusterIP}, service.Spec.ClusterIPs...) {
		if addr, err := netip.ParseAddr(ip); err == nil {
			s.add(zonefile.PointerRecord(addr, name))
			s.addBackend(name, name, addr, ports)
			s.addNamedPorts(name, name, addr, ports)
		}
	}
}

// addEndpoints gives each ready endpoint of a slice a name below its Service's. The EndpointSlice
// controller has already applied publishNotReadyAddresses.
func (s *recordSet) addEndpoints(service string, slice *discoveryv1.EndpointSlice, headless bool) {
	var ports []port
	for _, p := range slice.Ports {
		ports = append(ports, port{ptr.Deref(p.Name, ""), ptr.Deref(p.Protocol, v1.ProtocolTCP), ptr.Deref(p.Port, 0)})
	}

	for _, endpoint := range slice.Endpoints {
		if !ptr.Deref(endpoint.Conditions.Ready, true) {
			continue
		}
		for _, address := range endpoint.Addresses {
			addr, err := netip.ParseAddr(address)
			if err != nil {
				continue // a slice of type FQDN
			}
			hostname := ptr.Deref(endpoint.Hostname, "")
			host := cmp.Or(hostname, addressLabel(addr.String())) + "." + service
			s.add(zonefile.PointerRecord(addr, host))
			s.addBackend(host, host, addr, ports)
			if !headless {
				continue
			}
			s.addBackend(service, host, addr, ports)
			s.addNamedPorts(service, host, addr, ports)
		}
	}
}

// addBackend adds an address record for name, and for each port an SRV record that leads from name to host.
func (s *recordSet) addBackend(name, host string, addr netip.Addr, ports []port) {
	s.add(zonefile.AddressRecord(name, addr))
	for _, p := range ports {
		if p.number != 0 {
			s.add(zonefile.Record{Name: name, Type: zonefile.SRV, Value: host, Port: uint16(p.number)})
		}
	}
}

// addNamedPorts adds a host to the name _PORT._PROTOCOL.service of each named port.
func (s *recordSet) addNamedPorts(service, host string, addr netip.Addr, ports []port) {
	for _, p := range ports {
		if p.name != "" {
			s.addBackend("_"+p.name+"._"+strings.ToLower(string(p.protocol))+"."+service, host, addr, []port{p})
		}
	}
}

// addressLabel turns an address into the hostname of an endpoint that has none.
func addressLabel(address string) string {
	if strings.HasSuffix(address, ":") { // a label cannot end with a dash
		address += "0"
	}
	return dashes.Replace(address)
}

var dashes = strings.NewReplacer(".", "-", ":", "-")
