package network

import (
	"cmp"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"time"

	"k8s.io/client-go/informers"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/network/clusterdns"
	"github.com/holdfast-dev/holdfast/internal/network/clusterdns/handover"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
)

const hostResolvConf = "/etc/resolv.conf"

// newDNS creates the supervisor of the DNS server and the publisher of its records. onListen
// receives the server's socket.
func newDNS(cfg ServicesConfig, factory informers.SharedInformerFactory, onListen func(netip.AddrPort)) (*clusterdns.Supervisor, *clusterdns.Publisher, error) {
	runtimeDir, err := runtimehost.FindRuntimeDir()
	if err != nil {
		return nil, nil, err
	}

	in := cfg.Instance
	log := cfg.Log.With("component", "clusterdns")
	server := clusterdns.NewSupervisor(clusterdns.SupervisorConfig{
		Binary:       filepath.Join(runtimeDir, clusterdns.BinaryName),
		Dir:          in.DNSDir(),
		LogFile:      in.Path("logs", "dns.log"),
		Address:      in.Gateway(),
		PodSubnet:    in.Subnet,
		ServiceRange: cfg.ServiceRange.IPv4,
		ResolvConf:   cmp.Or(cfg.Node.Kubelet.ResolvConf, hostResolvConf),
		OnListen:     onListen,
		OnStats:      forwardingReporter(cfg),
		Report:       dnsReporter(cfg, "DNS server", "pods cannot resolve names until it has restarted"),
		Log:          log,
	})
	records, err := clusterdns.NewPublisher(clusterdns.PublisherConfig{
		Dir:            in.DNSDir(),
		Server:         in.Gateway(),
		Settings:       cfg.Node.DNS.WithDefaultHost(cfg.Node.NodeName, internalIPs(in)),
		Namespaces:     factory.Core().V1().Namespaces(),
		Services:       factory.Core().V1().Services(),
		EndpointSlices: factory.Discovery().V1().EndpointSlices(),
		Report:         dnsReporter(cfg, "DNS records", "the previous records stay in effect, and the write is retried"),
		Log:            log,
	})
	return server, records, err
}

// internalIPs returns the Node's addresses of the type InternalIP, at which pods reach the kubelet.
func internalIPs(in *instance.Instance) []string {
	addresses := []string{in.Gateway().String()}
	if in.SubnetIPv6.IsValid() {
		addresses = append(addresses, in.SubnetIPv6.Addr().Next().String())
	}
	return addresses
}

// forwardingReporter returns a function that shows the DNS server's stats as metrics and problems.
func forwardingReporter(cfg ServicesConfig) func(handover.Stats) {
	metrics := clusterdns.NewMetrics(cfg.Metrics)
	report := cfg.Status.Reporter("DNS forwarding", health.Node(cfg.Node.NodeName))
	return func(stats handover.Stats) {
		metrics.Set(stats.Counters)
		var problems []health.Problem
		for _, outage := range stats.Outages {
			problems = append(problems, outageProblem(cfg.Node, outage))
		}
		report(problems)
	}
}

func outageProblem(node nodeconfig.Config, outage handover.Outage) health.Problem {
	p := health.Problem{Code: health.DNSForwardingFailing, Severity: health.Error, Since: outage.Since}
	whichNames := "outside the node"
	source := "dns.forwardZones"
	if zone := strings.TrimSuffix(outage.Zone, "."); zone != "" {
		whichNames = "in " + zone
		p.Field = fmt.Sprintf("dns.forwardZones[%q]", zone)
	} else if node.DNS.ForwardZones["."] == nil {
		source = cmp.Or(node.Kubelet.ResolvConf, hostResolvConf)
	}
	p.Message = fmt.Sprintf("pods cannot resolve names %s: %s: %s", whichNames, outage.Resolvers, outage.Cause)
	p.Hint = shellword.Remedyf("check the host's network, and the resolvers in %s", source)
	return p
}

// dnsReporter returns a function that shows an error as a problem until it is called with nil.
func dnsReporter(cfg ServicesConfig, component string, hint shellword.Remedy) func(error) {
	var since time.Time
	return func(err error) {
		if err == nil {
			since = time.Time{}
			cfg.Status.SetProblems(component, nil)
			return
		}
		if since.IsZero() {
			since = time.Now()
		}
		cfg.Status.SetProblems(component, []health.Problem{{
			Code:     health.DNSDown,
			Severity: health.Error,
			Object:   health.Node(cfg.Node.NodeName),
			Message:  component + ": " + err.Error(),
			Hint:     hint,
			Since:    since,
		}})
	}
}
