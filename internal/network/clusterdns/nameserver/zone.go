package nameserver

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/zonefile"
)

const (
	apex          = zonefile.Domain + "."
	podSuffix     = ".pod." + apex
	serviceSuffix = ".svc." + apex
	serverName    = "ns.dns." + apex
	reverseApex   = "in-addr.arpa."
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

// A zone is the content of a zone file, indexed. The zero value is a zone that is not known yet.
type zone struct {
	// names maps names in lower case to their records. A name that only has names below it maps to
	// no records.
	names map[string][]zonefile.Record
	// forward maps each domain whose queries are forwarded to the upstream servers that receive them.
	forward map[string][]netip.AddrPort
}

// parseZone builds the zone from a zone file. self is the server's address.
func parseZone(data []byte, self netip.Addr) (zone, error) {
	file, err := zonefile.Decode(data)
	if err != nil {
		return zone{}, err
	}

	records := file.Records
	records = append(records,
		zonefile.Record{Name: apex, Type: typeSOA},
		zonefile.Record{Name: apex, Type: typeNS, Value: serverName},
		zonefile.Record{Name: serverName, Type: zonefile.A, Value: self.String()},
		zonefile.Record{Name: "dns-version." + apex, Type: typeTXT, Value: specVersion},
	)
	z := make(map[string][]zonefile.Record, len(records))
	z[strings.TrimPrefix(podSuffix, ".")] = nil
	for _, namespace := range file.Namespaces {
		z[namespace+serviceSuffix] = nil
		z[namespace+podSuffix] = nil
	}

	for i, r := range records {
		if r.Type == zonefile.A || r.Type == zonefile.AAAA {
			addr, err := netip.ParseAddr(r.Value)
			isWrongFamily := addr.Is4() != (r.Type == zonefile.A)
			if err != nil || isWrongFamily {
				return zone{}, fmt.Errorf("%s record of %s: invalid address %q", r.Type, r.Name, r.Value)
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

	// This server is removed from the forward zones, because a query to itself would loop.
	for name, resolvers := range file.Forward {
		file.Forward[name] = slices.DeleteFunc(resolvers, func(r netip.AddrPort) bool { return r == netip.AddrPortFrom(self, 53) })
	}
	return zone{names: z, forward: file.Forward}, nil
}

// lookup returns the records of a name and whether the name exists.
func (z zone) lookup(name string) (records []zonefile.Record, exists bool) {
	name = strings.ToLower(name)
	records, exists = z.names[name]
	if exists {
		return records, true
	}
	if rest, ok := strings.CutSuffix(name, podSuffix); ok {
		return z.lookupPod(name, strings.Split(rest, "."))
	}

	// The name may still match a wildcard, or another spelling of an SRV name.
	_, parent, _ := strings.Cut(name, ".")
	alternative := "*." + parent
	if rest, ok := strings.CutSuffix(name, serviceSuffix); ok && strings.Count(rest, ".") == 3 {
		// The underscores of _PORT._PROTOCOL.SERVICE.NAMESPACE are optional.
		labels := strings.SplitN(name, ".", 3)
		alternative = "_" + strings.TrimPrefix(labels[0], "_") + "._" + strings.TrimPrefix(labels[1], "_") + "." + labels[2]
	}
	records, exists = z.names[alternative]
	return records, exists
}

// lookupPod resolves a name that spells an address, such as 10-77-0-5.default.pod.cluster.local.
func (z zone) lookupPod(name string, labels []string) (records []zonefile.Record, exists bool) {
	if len(labels) != 2 {
		return nil, false
	}
	if _, ok := z.names[labels[1]+podSuffix]; !ok {
		return nil, false
	}
	if addr, err := netip.ParseAddr(strings.ReplaceAll(labels[0], "-", ".")); err == nil && addr.Is4() {
		return []zonefile.Record{{Name: name, Type: zonefile.A, Value: addr.String()}}, true
	}
	if addr, err := netip.ParseAddr(strings.ReplaceAll(labels[0], "-", ":")); err == nil && addr.Zone() == "" && addr.Is6() {
		return []zonefile.Record{{Name: name, Type: zonefile.AAAA, Value: addr.String()}}, true
	}
	return nil, false
}

// targetAddresses returns the address records of the targets of SRV and NS answers.
func (z zone) targetAddresses(answers []dns.RR) []dns.RR {
	var targets []string
	for _, rr := range answers {
		switch rr := rr.(type) {
		case *dns.SRV:
			targets = append(targets, rr.Target)
		case *dns.NS:
			targets = append(targets, rr.Ns)
		}
	}
	slices.Sort(targets)
	var extra []dns.RR
	for _, target := range slices.Compact(targets) {
		extra = append(extra, resourceRecords(target, z.names[target], dns.TypeA)...)
		extra = append(extra, resourceRecords(target, z.names[target], dns.TypeAAAA)...)
	}
	return extra
}

// forwardZone returns the closest forward zone that contains name, or "." and no resolvers.
func (z zone) forwardZone(name string) (string, []netip.AddrPort) {
	name = strings.ToLower(name)
	for _, start := range dns.Split(name) {
		if resolvers := z.forward[name[start:]]; len(resolvers) > 0 {
			return name[start:], resolvers
		}
	}
	return ".", z.forward["."]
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
		case zonefile.Rewrite: // A rewrite is no record. The server looks up its target instead.
		}
	}
	rand.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
	return out
}

// authority returns the SOA record of the zone that contains name.
func authority(name string) dns.RR {
	// A name outside the cluster's zones comes from the owner's DNS settings, and is a zone of its own.
	owner := name
	for _, parent := range []string{apex, reverseApex} {
		if dns.IsSubDomain(parent, name) {
			owner = parent
		}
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
