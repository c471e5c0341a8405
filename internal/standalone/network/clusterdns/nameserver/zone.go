package nameserver

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/holdfast-dev/holdfast/internal/standalone/network/clusterdns/zonefile"
)

const (
	apex        = zonefile.Domain + "."
	podSuffix   = ".pod." + apex
	serverName  = "ns.dns." + apex
	reverseApex = "in-addr.arpa."
	// specVersion is the version of the Kubernetes DNS specification.
	specVersion = "1.1.0"
	// ttl is in seconds and also applies to negative responses.
	ttl = 5
)

// Record types that the zone file does not contain.
const (
	typeNS  zonefile.Type = "NS"
	typeSOA zonefile.Type = "SOA"
	typeTXT zonefile.Type = "TXT"
)

// A zone maps names in lower case to their records. A name that only has names
// below it maps to no records.
type zone map[string][]zonefile.Record

// parseZone builds the zone from a zone file. self is the server's address.
func parseZone(data []byte, self netip.Addr) (zone, error) {
	records, err := zonefile.Decode(data)
	if err != nil {
		return nil, err
	}
	records = append(records,
		zonefile.Record{Name: apex, Type: typeSOA},
		zonefile.Record{Name: apex, Type: typeNS, Value: serverName},
		zonefile.Record{Name: serverName, Type: zonefile.A, Value: self.String()},
		zonefile.Record{Name: "dns-version." + apex, Type: typeTXT, Value: specVersion},
	)
	z := make(zone, len(records))
	for i, r := range records {
		if r.Type == zonefile.A || r.Type == zonefile.AAAA {
			if addr, err := netip.ParseAddr(r.Value); err != nil || addr.Is4() != (r.Type == zonefile.A) {
				return nil, fmt.Errorf("%s record of %s: invalid address %q", r.Type, r.Name, r.Value)
			}
		}
		if z[r.Name] == nil {
			z[r.Name] = records[i : i+1 : i+1] // most names have one record: share the array
		} else {
			z[r.Name] = append(z[r.Name], r)
		}
		// NXDOMAIN for an ancestor would deny every name below it (RFC 8020).
		for name := r.Name; strings.HasSuffix(name, "."+apex); {
			_, name, _ = strings.Cut(name, ".")
			if _, ok := z[name]; !ok {
				z[name] = nil
			}
		}
	}
	return z, nil
}

// lookup returns the records of a name and whether the name exists.
func (z zone) lookup(name string) (records []zonefile.Record, exists bool) {
	name = strings.ToLower(name)
	rest, ok := strings.CutSuffix("."+name, podSuffix)
	if !ok {
		records, exists = z[name]
		return records, exists
	}
	// The name of a pod spells its address: 10-77-0-5.default.pod.cluster.local.
	labels := strings.Split(rest, ".")[1:]
	if len(labels) != 2 {
		return nil, len(labels) < 2
	}
	if addr, err := netip.ParseAddr(strings.ReplaceAll(labels[0], "-", ".")); err == nil && addr.Is4() {
		return []zonefile.Record{{Name: name, Type: zonefile.A, Value: addr.String()}}, true
	}
	if addr, err := netip.ParseAddr(strings.ReplaceAll(labels[0], "-", ":")); err == nil && addr.Zone() == "" && addr.Is6() {
		return []zonefile.Record{{Name: name, Type: zonefile.AAAA, Value: addr.String()}}, true
	}
	return nil, false
}

// targetAddresses returns the address records of the targets of SRV answers.
func (z zone) targetAddresses(answers []dns.RR) []dns.RR {
	var extra []dns.RR
	for _, rr := range answers {
		if srv, ok := rr.(*dns.SRV); ok {
			extra = append(extra, resourceRecords(srv.Target, z[srv.Target], dns.TypeANY)...)
		}
	}
	return extra
}

// resourceRecords returns the records of type qtype under the owner name. Their
// order is random, which spreads the clients of a headless Service.
func resourceRecords(name string, records []zonefile.Record, qtype uint16) []dns.RR {
	var out []dns.RR
	for _, r := range records {
		header := dns.RR_Header{Name: name, Rrtype: dns.StringToType[string(r.Type)], Class: dns.ClassINET, Ttl: ttl}
		if qtype != header.Rrtype && qtype != dns.TypeANY {
			continue
		}
		switch r.Type {
		case zonefile.A:
			out = append(out, &dns.A{Hdr: header, A: netip.MustParseAddr(r.Value).AsSlice()})
		case zonefile.AAAA:
			out = append(out, &dns.AAAA{Hdr: header, AAAA: netip.MustParseAddr(r.Value).AsSlice()})
		case zonefile.CNAME:
			out = append(out, &dns.CNAME{Hdr: header, Target: r.Value})
		case zonefile.PTR:
			out = append(out, &dns.PTR{Hdr: header, Ptr: r.Value})
		case zonefile.SRV:
			out = append(out, &dns.SRV{Hdr: header, Weight: 100, Port: r.Port, Target: r.Value})
		case typeNS:
			out = append(out, &dns.NS{Hdr: header, Ns: r.Value})
		case typeTXT:
			out = append(out, &dns.TXT{Hdr: header, Txt: []string{r.Value}})
		case typeSOA:
			out = append(out, authority(name))
		}
	}
	rand.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
	return out
}

// authority returns the SOA record of the zone that contains name.
func authority(name string) dns.RR {
	owner := apex
	if dns.IsSubDomain(reverseApex, name) {
		owner = reverseApex
	}
	return &dns.SOA{
		Hdr: dns.RR_Header{Name: owner, Rrtype: dns.TypeSOA, Class: dns.ClassINET, Ttl: ttl},
		Ns:  serverName, Mbox: "hostmaster." + apex, Serial: 1, Refresh: 7200, Retry: 1800, Expire: 86400, Minttl: ttl,
	}
}

// parseReverse returns the address that a name below in-addr.arpa stands for.
func parseReverse(name string) (netip.Addr, bool) {
	rest, ok := strings.CutSuffix(strings.ToLower(name), "."+reverseApex)
	if !ok {
		return netip.Addr{}, false
	}
	octets := strings.Split(rest, ".")
	slices.Reverse(octets)
	addr, err := netip.ParseAddr(strings.Join(octets, "."))
	return addr, err == nil
}
