package clusterdns

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/standalone/network/clusterdns/zonefile"
)

// kubeDNS is the Service by whose name charts refer to the cluster's resolver, for
// example in the resolver directive of nginx.
var kubeDNS = types.NamespacedName{Namespace: "kube-system", Name: "kube-dns"}

// records returns the sorted records of the cluster. server is the resolver
// address that pods use.
func records(services []*v1.Service, endpointSlices []*discoveryv1.EndpointSlice, server netip.Addr) []zonefile.Record {
	byService := map[types.NamespacedName][]*discoveryv1.EndpointSlice{}
	for _, slice := range endpointSlices {
		key := sliceService(slice)
		byService[key] = append(byService[key], slice)
	}
	var all []zonefile.Record
	hasKubeDNS := false
	for _, service := range services {
		key := types.NamespacedName{Namespace: service.Namespace, Name: service.Name}
		hasKubeDNS = hasKubeDNS || key == kubeDNS
		switch name := serviceName(key); {
		case service.Spec.Type == v1.ServiceTypeExternalName:
			all = append(all, zonefile.Record{Name: name, Type: zonefile.CNAME, Value: strings.TrimSuffix(service.Spec.ExternalName, ".") + "."})
		case service.Spec.ClusterIP == v1.ClusterIPNone:
			for _, slice := range byService[key] {
				all = append(all, headlessRecords(name, slice)...)
			}
		default:
			all = append(all, clusterIPRecords(name, service)...)
		}
	}
	if !hasKubeDNS {
		all = append(all, addressRecord(serviceName(kubeDNS), server))
	}
	slices.SortFunc(all, func(a, b zonefile.Record) int {
		if a.Name != b.Name {
			return cmp.Compare(a.Name, b.Name)
		}
		return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Value, b.Value), cmp.Compare(a.Port, b.Port))
	})
	return slices.Compact(all) // an endpoint may be in several slices
}

func sliceService(slice *discoveryv1.EndpointSlice) types.NamespacedName {
	return types.NamespacedName{Namespace: slice.Namespace, Name: slice.Labels[discoveryv1.LabelServiceName]}
}

func serviceName(service types.NamespacedName) string {
	return service.Name + "." + service.Namespace + ".svc." + Domain + "."
}

func clusterIPRecords(name string, service *v1.Service) []zonefile.Record {
	var out []zonefile.Record
	for _, ip := range append([]string{service.Spec.ClusterIP}, service.Spec.ClusterIPs...) { // the caller removes duplicates
		addr, err := netip.ParseAddr(ip)
		if err != nil {
			return nil
		}
		out = append(out, addressRecord(name, addr), pointerRecord(addr, name))
	}
	for _, port := range service.Spec.Ports {
		if port.Name != "" {
			out = append(out, srvRecord(name, port.Name, port.Protocol, port.Port, name))
		}
	}
	return out
}

// headlessRecords returns the records of the ready endpoints in a slice. The
// EndpointSlice controller has already applied publishNotReadyAddresses.
func headlessRecords(name string, slice *discoveryv1.EndpointSlice) []zonefile.Record {
	var out []zonefile.Record
	for _, endpoint := range slice.Endpoints {
		if !ptr.Deref(endpoint.Conditions.Ready, true) || len(endpoint.Addresses) == 0 {
			continue
		}
		addr, err := netip.ParseAddr(endpoint.Addresses[0])
		if err != nil {
			continue // a slice of type FQDN
		}
		host := cmp.Or(ptr.Deref(endpoint.Hostname, ""), dashes.Replace(addr.StringExpanded())) + "." + name
		out = append(out, addressRecord(name, addr), addressRecord(host, addr), pointerRecord(addr, host))
		for _, port := range slice.Ports {
			if ptr.Deref(port.Name, "") != "" && port.Port != nil {
				out = append(out, srvRecord(name, *port.Name, ptr.Deref(port.Protocol, v1.ProtocolTCP), *port.Port, host))
			}
		}
	}
	return out
}

// dashes turns an address into the hostname of an endpoint that has none.
var dashes = strings.NewReplacer(".", "-", ":", "-")

func addressRecord(name string, addr netip.Addr) zonefile.Record {
	if addr.Is4() {
		return zonefile.Record{Name: name, Type: zonefile.A, Value: addr.String()}
	}
	return zonefile.Record{Name: name, Type: zonefile.AAAA, Value: addr.String()}
}

func pointerRecord(addr netip.Addr, target string) zonefile.Record {
	var name []byte
	for _, b := range slices.Backward(addr.AsSlice()) {
		if addr.Is4() {
			name = fmt.Appendf(name, "%d.", b)
		} else {
			name = fmt.Appendf(name, "%x.%x.", b&0xf, b>>4)
		}
	}
	suffix := "ip6.arpa."
	if addr.Is4() {
		suffix = "in-addr.arpa."
	}
	return zonefile.Record{Name: string(name) + suffix, Type: zonefile.PTR, Value: target}
}

func srvRecord(service, portName string, protocol v1.Protocol, port int32, target string) zonefile.Record {
	name := "_" + portName + "._" + strings.ToLower(string(protocol)) + "." + service
	return zonefile.Record{Name: name, Type: zonefile.SRV, Value: target, Port: uint16(port)}
}
