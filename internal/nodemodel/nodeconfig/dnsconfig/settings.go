// Package dnsconfig defines and validates the settings of the cluster's DNS server.
package dnsconfig

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/zonefile"
)

const dnsPort = 53

// Settings are the section dns of the node's configuration. The names in Hosts and Rewrites may
// start with "*.", which stands for exactly one label.
type Settings struct {
	// Hosts maps names to their addresses. Default: none.
	Hosts map[string]Addresses `json:"hosts,omitempty"`
	// Rewrites maps names to the Service, as NAME.NAMESPACE, whose addresses they get. Default: none.
	Rewrites map[string]string `json:"rewrites,omitempty"`
	// ForwardZones maps domains to the resolvers, as ADDRESS or ADDRESS:PORT, of the names in them.
	// The zone "." replaces the host's resolvers. Default: none.
	ForwardZones map[string]Addresses `json:"forwardZones,omitempty"`
}

// Addresses is a list. A list of one address may be written as a plain string.
type Addresses []string

// UnmarshalJSON implements [json.Unmarshaler].
func (a *Addresses) UnmarshalJSON(data []byte) error {
	var one string
	if json.Unmarshal(data, &one) == nil {
		*a = strings.Fields(one)
		return nil
	}
	if json.Unmarshal(data, (*[]string)(a)) != nil {
		return fielderror.Errorf("dns", "%s is neither an address nor a list of addresses", data)
	}
	return nil
}

// IsSet reports whether s has any entry.
func (s Settings) IsSet() bool { return len(s.Hosts)+len(s.Rewrites)+len(s.ForwardZones) > 0 }

// LocalName returns the absolute name that the node queries its DNS server for to reach host. It returns "" for
// a name that belongs to the host's resolvers.
//
// Unlike a pod, the node uses no search path. Otherwise whoever can create Services could answer for other
// names: in the namespace "lan", the Service "nas" would capture nas.lan.
func (s Settings) LocalName(host string) string {
	if _, err := netip.ParseAddr(host); err == nil {
		return ""
	}
	name := strings.TrimSuffix(strings.ToLower(host), ".")
	switch {
	case s.covers(name + "."), strings.HasSuffix(name, "."+zonefile.Domain):
		return name + "."
	case strings.HasSuffix(name, ".svc"):
		return name + "." + zonefile.Domain + "."
	default:
		return ""
	}
}

// WithDefaultHost returns s with a further host, unless s already applies to its name or the name cannot be a host.
func (s Settings) WithDefaultHost(name string, addresses Addresses) Settings {
	absolute, err := canonicalName(name)
	if err != nil || s.covers(absolute) {
		return s
	}
	hosts := map[string]Addresses{name: addresses}
	maps.Copy(hosts, s.Hosts)
	s.Hosts = hosts
	return s
}

// covers reports whether a host, a rewrite or a forward zone other than "." applies to an absolute name.
func (s Settings) covers(name string) bool {
	zone, _ := s.Zone() // the settings have been checked
	_, parent, _ := strings.Cut(name, ".")
	for _, record := range zone.Records {
		if record.Name == name || record.Name == "*."+parent {
			return true
		}
	}
	for domain := range zone.Forward {
		if strings.HasSuffix("."+name, "."+domain) {
			return true
		}
	}
	return false
}

// Check returns all errors in s.
func (s Settings) Check() error {
	_, err := s.Zone()
	return err
}

// Zone returns the part of the zone file that comes from the settings.
func (s Settings) Zone() (zonefile.Zone, error) {
	b := zoneBuilder{sections: map[string]string{}}
	for _, name := range slices.Sorted(maps.Keys(s.Hosts)) {
		b.addError("hosts", name, b.addHost(name, s.Hosts[name]))
	}
	for _, name := range slices.Sorted(maps.Keys(s.Rewrites)) {
		b.addError("rewrites", name, b.addRewrite(name, s.Rewrites[name]))
	}
	for _, name := range slices.Sorted(maps.Keys(s.ForwardZones)) {
		b.addError("forwardZones", name, b.addForwardZone(name, s.ForwardZones[name]))
	}
	return b.zone, errors.Join(b.errs...)
}

type zoneBuilder struct {
	zone zonefile.Zone
	// sections maps each name that is defined so far to its section, "hosts" or "rewrites".
	sections map[string]string
	errs     []error
}

// addError records err, unless it is nil, as the error of one entry in a section of the settings.
func (b *zoneBuilder) addError(section, name string, err error) {
	if err != nil {
		b.errs = append(b.errs, fielderror.Errorf(fmt.Sprintf("dns.%s[%q]", section, name), "%w", err))
	}
}

// define records the name of a host or a rewrite, and returns its canonical form. A name may be defined
// only once.
func (b *zoneBuilder) define(section, name string) (string, error) {
	parent, wildcard := strings.CutPrefix(name, "*.")
	name, err := canonicalName(parent)
	if err != nil {
		return "", err
	}
	if wildcard {
		name = "*." + name
	}
	if other, ok := b.sections[name]; ok {
		return "", fmt.Errorf("the name is already in dns.%s", other)
	}
	b.sections[name] = section
	return name, nil
}

func (b *zoneBuilder) addHost(name string, addresses Addresses) error {
	name, err := b.define("hosts", name)
	if err != nil {
		return err
	}
	if len(addresses) == 0 {
		return errors.New("want at least one IP address")
	}

	for _, address := range addresses {
		addr, err := netip.ParseAddr(address)
		if err != nil || addr.Zone() != "" {
			return fmt.Errorf("%q is not an IP address (for a Service, use dns.rewrites)", address)
		}
		b.zone.Records = append(b.zone.Records, zonefile.AddressRecord(name, addr.Unmap()))
		if !strings.HasPrefix(name, "*.") {
			b.zone.Records = append(b.zone.Records, zonefile.PointerRecord(addr.Unmap(), name))
		}
	}
	return nil
}

func (b *zoneBuilder) addRewrite(name, target string) error {
	name, err := b.define("rewrites", name)
	if err != nil {
		return err
	}
	short := strings.TrimSuffix(strings.ToLower(target), ".")
	short = strings.TrimSuffix(strings.TrimSuffix(short, "."+zonefile.Domain), ".svc")
	service, namespace, _ := strings.Cut(short, ".")
	isValidService := len(validation.IsDNS1123Label(service)) == 0
	isValidNamespace := len(validation.IsDNS1123Label(namespace)) == 0
	if !isValidService || !isValidNamespace {
		return fmt.Errorf("%q is not a Service: want NAME.NAMESPACE, such as traefik.traefik", target)
	}
	value := zonefile.ServiceName(namespace, service)
	b.zone.Records = append(b.zone.Records, zonefile.Record{Name: name, Type: zonefile.Rewrite, Value: value})
	return nil
}

func (b *zoneBuilder) addForwardZone(name string, resolvers Addresses) (err error) {
	if name != "." {
		name, err = canonicalName(name)
		if err != nil {
			return err
		}
	}

	if len(resolvers) == 0 {
		return errors.New("want at least one resolver")
	}
	if b.zone.Forward == nil {
		b.zone.Forward = map[string][]netip.AddrPort{}
	}

	for _, resolver := range resolvers {
		address, err := netip.ParseAddrPort(resolver)
		if addr, errAddr := netip.ParseAddr(resolver); errAddr == nil {
			address = netip.AddrPortFrom(addr, dnsPort)
			err = nil
		}
		if err != nil || address.Port() == 0 {
			return fmt.Errorf("%q is not a resolver: want an IP address, with or without a port", resolver)
		}
		b.zone.Forward[name] = append(b.zone.Forward[name], address)
	}
	return nil
}

// canonicalName returns a name outside the cluster domain in lower case, with a final dot.
func canonicalName(name string) (string, error) {
	name = strings.TrimSuffix(strings.ToLower(name), ".")
	if len(validation.IsDNS1123SubdomainWithUnderscore(name)) > 0 {
		return "", errors.New("not a domain name")
	}
	if strings.HasSuffix("."+name, "."+zonefile.Domain) {
		return "", fmt.Errorf("names in %s come from Services: create one", zonefile.Domain)
	}
	return name + ".", nil
}
