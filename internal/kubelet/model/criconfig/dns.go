package criconfig

import (
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// Resolver limits, as enforced by API validation.
const (
	maxServers     = 3
	maxSearches    = 32
	maxSearchChars = 2048
)

// DNS contains the settings of a resolv.conf.
type DNS struct {
	Servers  []string
	Searches []string
	Options  []string
}

// ParseResolvConf parses a resolv.conf. Like a resolver, it skips unknown lines and uses the last
// search line and the last value of each option.
func ParseResolvConf(text []byte) DNS {
	var d DNS
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) < 2 || strings.HasPrefix(fields[0], "#") || strings.HasPrefix(fields[0], ";") {
			continue
		}
		switch fields[0] {
		case "nameserver":
			d.Servers = append(d.Servers, fields[1])
		case "search":
			d.Searches = nil
			for _, s := range fields[1:] {
				// A trailing dot is insignificant, and a lone dot is not a domain.
				s = strings.TrimSuffix(s, ".")
				if s != "" {
					d.Searches = append(d.Searches, s)
				}
			}
		case "options":
			d.Options = mergeOptions(d.Options, fields[1:])
		}
	}
	return d
}

// mergeOptions appends options, replacing earlier ones of the same name.
func mergeOptions(have, more []string) []string {
	out := slices.Clone(have)
	for _, o := range more {
		name, _, _ := strings.Cut(o, ":")
		i := slices.IndexFunc(out, func(s string) bool {
			other, _, _ := strings.Cut(s, ":")
			return other == name
		})
		if i >= 0 {
			out[i] = o
		} else {
			out = append(out, o)
		}
	}
	return out
}

// PodDNS returns a pod's resolver settings according to its DNS policy and configuration.
func (n *Node) PodDNS(pod *v1.Pod) (*runtimeapi.DNSConfig, []Warning) {
	var warnings []Warning
	base := n.HostDNS
	if !pod.Spec.HostNetwork {
		// An address such as fe80::1%3 names an interface that the pod does not have.
		base.Servers = slices.DeleteFunc(slices.Clone(base.Servers), func(s string) bool { return strings.Contains(s, "%") })
	}
	switch policy := dnsPolicy(pod); policy {
	case v1.DNSNone:
		base = DNS{}
	case v1.DNSClusterFirst:
		if len(n.ClusterDNS) == 0 {
			// A standalone node with an external runtime never has a cluster DNS, so it warns only if the pod
			// chose the policy explicitly. ClusterFirst may be the API's default.
			isStandalone := n.ServiceHost != ""
			if !isStandalone || pod.Spec.DNSPolicy == v1.DNSClusterFirstWithHostNet {
				warnings = append(warnings, Warning{reason.MissingClusterDNS, fmt.Sprintf("pod: %q. kubelet does not have ClusterDNS IP configured and cannot create Pod using %q policy. Falling back to %q policy.", pod.Namespace+"/"+pod.Name, policy, v1.DNSDefault)})
			}
			break
		}
		base.Servers = n.ClusterDNS
		base.Searches = n.clusterSearches(pod.Namespace)
		base.Options = []string{"ndots:5"}
	default:
	}

	if c := pod.Spec.DNSConfig; c != nil {
		base.Servers = unique(base.Servers, c.Nameservers)
		base.Searches = unique(base.Searches, c.Searches)
		base.Options = mergeOptions(base.Options, podOptions(c.Options))
	}
	base, limited := limitDNS(base)
	return &runtimeapi.DNSConfig{Servers: base.Servers, Searches: base.Searches, Options: base.Options}, append(warnings, limited...)
}

// dnsPolicy returns the effective policy: ClusterFirst means Default on the host network, and
// ClusterFirstWithHostNet means ClusterFirst.
func dnsPolicy(pod *v1.Pod) v1.DNSPolicy {
	switch pod.Spec.DNSPolicy {
	case v1.DNSNone, v1.DNSDefault:
		return pod.Spec.DNSPolicy
	case v1.DNSClusterFirstWithHostNet:
		return v1.DNSClusterFirst
	default:
		if pod.Spec.HostNetwork {
			return v1.DNSDefault
		}
		return v1.DNSClusterFirst
	}
}

func (n *Node) clusterSearches(namespace string) []string {
	// A lone dot stands for a host without search domains.
	host := slices.DeleteFunc(slices.Clone(n.HostDNS.Searches), func(s string) bool { return s == "." })
	if n.ClusterDomain == "" {
		return host
	}
	cluster := []string{namespace + ".svc." + n.ClusterDomain, "svc." + n.ClusterDomain, n.ClusterDomain}
	return unique(cluster, host)
}

func podOptions(options []v1.PodDNSConfigOption) []string {
	out := make([]string, 0, len(options))
	for _, o := range options {
		s := o.Name
		if o.Value != nil && *o.Value != "" {
			s += ":" + *o.Value
		}
		out = append(out, s)
	}
	return out
}

// unique concatenates the lists and removes duplicates.
func unique(lists ...[]string) []string {
	var out []string
	for _, s := range slices.Concat(lists...) {
		if !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	return out
}

// limitDNS truncates the settings to the resolver limits and returns a warning for each list that
// it truncated.
func limitDNS(d DNS) (DNS, []Warning) {
	var warnings []Warning
	if len(d.Servers) > maxServers {
		d.Servers = d.Servers[:maxServers]
		warnings = append(warnings, Warning{reason.DNSConfigForming, "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: " + strings.Join(d.Servers, " ")})
	}

	searches := make([]string, 0, len(d.Searches))
	chars := -1 // no space precedes the first domain
	for _, s := range d.Searches {
		// glibc aborts on a domain that is too long.
		if len(s) > validation.DNS1123SubdomainMaxLength {
			continue
		}
		if len(searches) == maxSearches || chars+1+len(s) > maxSearchChars {
			break
		}
		searches = append(searches, s)
		chars += 1 + len(s)
	}

	if len(searches) < len(d.Searches) {
		warnings = append(warnings, Warning{reason.DNSConfigForming, "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: " + strings.Join(searches, " ")})
	}
	d.Searches = searches
	return d, warnings
}
