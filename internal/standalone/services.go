package standalone

import (
	"cmp"
	"context"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/network/clusterdns"
	"github.com/holdfast-dev/holdfast/internal/standalone/network/serviceproxy"
)

// serviceNetwork holds the components that route Services and resolve their names.
type serviceNetwork struct {
	informers informers.SharedInformerFactory
	proxies   []*serviceproxy.Proxy // one for each IP family, IPv4 first
	dns       *clusterdns.Supervisor
	records   *clusterdns.Publisher
}

// prepareServices creates the Service network. An external runtime has a pod network of its own,
// which the node does not manage.
func (n *node) prepareServices() error {
	if n.host == nil {
		return nil
	}
	runtimeDir, err := runtimehost.FindRuntimeDir()
	if err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(n.api.AdminConfig())
	if err != nil {
		return err
	}
	s := &serviceNetwork{informers: informers.NewSharedInformerFactoryWithOptions(client, 0, informers.WithTransform(dropManagedFields))}
	services, endpointSlices := s.informers.Core().V1().Services(), s.informers.Discovery().V1().EndpointSlices()
	networks := []serviceproxy.Network{{ID: n.in.ID, Bridge: n.in.Bridge(), PodSubnet: n.in.Subnet, ServiceRange: n.serviceRange.IPv4}}
	if n.serviceRange.IPv6.IsValid() {
		networks = append(networks, serviceproxy.Network{ID: n.in.ID, Bridge: n.in.Bridge(), PodSubnet: n.in.SubnetIPv6, ServiceRange: n.serviceRange.IPv6})
	}
	for _, network := range networks {
		proxy, err := serviceproxy.New(serviceproxy.Config{
			Network: network, NodeName: n.cfg.NodeName, Services: services, EndpointSlices: endpointSlices, Client: client.CoreV1(),
			Report: n.proxyReporter("service proxy for " + network.ServiceRange.String()), Log: n.log.With("component", "serviceproxy"),
		})
		if err != nil {
			return err
		}
		s.proxies = append(s.proxies, proxy)
	}
	log := n.log.With("component", "clusterdns")
	s.dns = clusterdns.NewSupervisor(clusterdns.SupervisorConfig{
		Binary: filepath.Join(runtimeDir, clusterdns.BinaryName), Dir: n.in.DNSDir(), LogFile: n.in.Path("logs", "dns.log"),
		Address: n.address, PodSubnet: n.in.Subnet, ServiceRange: n.serviceRange.IPv4, ResolvConf: cmp.Or(n.cfg.Kubelet.ResolvConf, "/etc/resolv.conf"),
		OnListen: s.proxies[0].SetDNS, Report: n.errorReporter("DNS server", "pods cannot resolve names until it has restarted"), Log: log,
	})
	s.records, err = clusterdns.NewPublisher(clusterdns.PublisherConfig{
		Dir: n.in.DNSDir(), Server: n.address, Services: services, EndpointSlices: endpointSlices,
		Report: n.errorReporter("DNS records", "the previous records stay in effect, and the write is retried"), Log: log,
	})
	n.services = s
	return err
}

func dropManagedFields(obj any) (any, error) {
	if o, ok := obj.(metav1.Object); ok {
		o.SetManagedFields(nil)
	}
	return obj, nil
}

// addEarly adds the components that do not need the API. They do not delay its start.
func (s *serviceNetwork) addEarly(g *rungroup.Group, bridgeReady <-chan struct{}) {
	g.Add("DNS server", s.dns.Run)
	for i, proxy := range s.proxies {
		g.Add([]string{"service proxy", "IPv6 service proxy"}[i], func(ctx context.Context) error {
			for _, ready := range []<-chan struct{}{bridgeReady, s.dns.Attempted()} {
				select {
				case <-ready:
				case <-ctx.Done():
					return nil
				}
			}
			return proxy.Run(ctx)
		})
	}
}

// waitDrained waits until no Service sends new connections to a pod's address.
func (s *serviceNetwork) waitDrained(ctx context.Context, pod netip.Addr) {
	for _, proxy := range s.proxies {
		proxy.WaitDrained(ctx, pod)
	}
}

// addresses returns the node's address in each IP family.
func (n *node) addresses() []netip.Addr {
	if n.host != nil && n.in.SubnetIPv6.IsValid() {
		return []netip.Addr{n.address, n.in.SubnetIPv6.Addr().Next()}
	}
	return []netip.Addr{n.address}
}

// addLate adds the components that need the API. Those added after it start once pods can reach
// the DNS server.
func (s *serviceNetwork) addLate(g *rungroup.Group) {
	g.Add("DNS records", s.records.Run)
	g.AddReady("service informers", func(ctx context.Context) error {
		s.informers.Start(ctx.Done())
		<-ctx.Done()
		s.informers.Shutdown()
		return nil
	}, s.proxies[0].Attempted())
}

// errorReporter returns a function that shows an error as a problem of the node until it is called
// with nil.
func (n *node) errorReporter(reporter, hint string) func(error) {
	var since time.Time
	return func(err error) {
		if err == nil {
			since = time.Time{}
			n.status.SetProblems(reporter, nil)
			return
		}
		since = cmp.Or(since, time.Now())
		n.status.SetProblems(reporter, []control.Problem{{Object: "Node " + n.cfg.NodeName, Message: reporter + ": " + err.Error(), Hint: hint, Since: since}})
	}
}

// proxyReporter returns a function that shows a Service proxy's problems.
func (n *node) proxyReporter(reporter string) func([]serviceproxy.Problem) {
	report := n.problemReporter(reporter)
	return func(problems []serviceproxy.Problem) {
		var all []control.Problem
		for _, p := range problems {
			c := control.Problem{Object: "Node " + n.cfg.NodeName, Message: p.Message, Hint: p.Hint}
			if p.Service != "" {
				c.Object = "Service " + p.Service
			}
			all = append(all, c)
		}
		report(all)
	}
}

// networkReporter returns a function that shows the pod network's problems.
func (n *node) networkReporter() func([]runtimehost.NetworkProblem) {
	report := n.problemReporter("pod network")
	return func(problems []runtimehost.NetworkProblem) {
		var all []control.Problem
		for _, p := range problems {
			all = append(all, control.Problem{Object: "Node " + n.cfg.NodeName, Message: p.Message, Hint: p.Hint})
		}
		report(all)
	}
}

// problemReporter returns a function that shows problems, each with the time at which it first
// appeared.
func (n *node) problemReporter(reporter string) func([]control.Problem) {
	var shown []control.Problem
	return func(problems []control.Problem) {
		for i, p := range problems {
			problems[i].Since = time.Now()
			if j := slices.IndexFunc(shown, func(s control.Problem) bool { return s.Object == p.Object && s.Message == p.Message }); j >= 0 {
				problems[i].Since = shown[j].Since
			}
		}
		shown = problems
		n.status.SetProblems(reporter, problems)
	}
}
