package zonefile

import (
	"fmt"
	"net/netip"
	"slices"
)

// ServiceName returns the absolute name of a Service.
func ServiceName(namespace, name string) string {
	return name + "." + namespace + ".svc." + Domain + "."
}

// AddressRecord returns the A or AAAA record of a name.
func AddressRecord(name string, addr netip.Addr) Record {
	if addr.Is4() {
		return Record{Name: name, Type: A, Value: addr.String()}
	}
	return Record{Name: name, Type: AAAA, Value: addr.String()}
}

// PointerRecord returns the PTR record of an address.
func PointerRecord(addr netip.Addr, target string) Record {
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
	return Record{Name: string(name) + suffix, Type: PTR, Value: target}
}
