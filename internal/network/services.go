package network

import (
	"context"
	"log/slog"
	"net/netip"
	"os"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/linux/iptables"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/network/clusterdns"
	"github.com/holdfast-dev/holdfast/internal/network/netpolicy"
	"github.com/holdfast-dev/holdfast/internal/network/portregistry"
	"github.com/holdfast-dev/holdfast/internal/network/serviceproxy"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// ServicesConfig configures Services. All fields are required.
type ServicesConfig struct {
	Node         nodeconfig.Config
	Instance     *instance.Instance
	ServiceRange nodeconfig.CIDRs
	API          *rest.Config
	// APIFailed reports whether the API will not serve. The components of [Services.AddLate] then do not
	// wait for the API.
	APIFailed func() bool
	// APIPort is the API's port on the bridge, and RuntimeEndpoint is the socket of the private containerd.
	APIPort         int
	RuntimeEndpoint string
	// PortOf returns the name of a sandbox's port of the bridge, or "" if it has none.
	PortOf  func(sandboxID string) string
	Ports   *portregistry.Registry
	Status  *control.StatusRegistry
	Metrics prometheus.Registerer
	Log     *slog.Logger
}

// Services owns the components that route Services, resolve their names and enforce
// NetworkPolicies.
type Services struct {
	cfg       ServicesConfig
	client    kubernetes.Interface
	informers informers.SharedInformerFactory
	proxies   []*serviceproxy.Proxy // one for each IP family, IPv4 first
	dns       *clusterdns.Supervisor
	records   *clusterdns.Publisher
	policies  *netpolicy.Enforcer
	runtime   *grpc.ClientConn // the enforcer's connection to the container runtime
	saved     state            // as it was at the start
}

// NewServices creates the components, and starts none.
func NewServices(cfg ServicesConfig) (*Services, error) {
	client, err := kubernetes.NewForConfig(cfg.API)
	if err != nil {
		return nil, err
	}

	factory := informers.NewSharedInformerFactoryWithOptions(client, 0, informers.WithTransform(dropManagedFields))
	saved, err := loadState(cfg.Instance)
	if err != nil {
		return nil, err
	}

	s := &Services{cfg: cfg, client: client, informers: factory, saved: saved}
	s.proxies, err = s.newProxies()
	if err != nil {
		return nil, err
	}
	s.policies, s.runtime, err = newEnforcer(cfg, client)
	if err != nil {
		return nil, err
	}

	s.dns, s.records, err = newDNS(cfg, factory, s.setDNS)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// setDNS routes the pods' DNS queries to a socket, and lets policies refer to it.
func (s *Services) setDNS(socket netip.AddrPort) {
	s.policies.SetDNS(socket)
	s.proxies[0].SetDNS(socket)
}

func (s *Services) newProxies() ([]*serviceproxy.Proxy, error) {
	cfg := s.cfg
	in := s.cfg.Instance
	factory := s.informers
	api := netip.AddrPortFrom(in.Gateway(), uint16(cfg.APIPort))
	networks := []serviceproxy.Network{{ID: in.ID, Bridge: in.Bridge(), PodSubnet: in.Subnet, ServiceRange: cfg.ServiceRange.IPv4, API: api}}
	if cfg.ServiceRange.IPv6.IsValid() {
		networks = append(networks, serviceproxy.Network{ID: in.ID, Bridge: in.Bridge(), PodSubnet: in.SubnetIPv6, ServiceRange: cfg.ServiceRange.IPv6})
	}

	servers := cfg.Node.Servers(os.Environ())
	var proxies []*serviceproxy.Proxy
	for _, n := range networks {
		n.Allowed = cfg.Node.Network.Access().AllowedIn(iptables.FamilyOf(n.PodSubnet.Addr()))
		proxy, err := serviceproxy.New(serviceproxy.Config{
			Network:        n,
			NodeName:       cfg.Node.NodeName,
			Services:       factory.Core().V1().Services(),
			EndpointSlices: factory.Discovery().V1().EndpointSlices(),
			Namespaces:     factory.Core().V1().Namespaces(),
			Client:         s.client.CoreV1(),
			Ports:          cfg.Ports,
			NoLoadBalancer: !cfg.Node.Network.ServesLoadBalancers(),
			Servers:        servers,
			Resolve:        s.resolve,
			Report:         cfg.Status.Reporter("service proxy for "+n.ServiceRange.String(), health.Node(cfg.Node.NodeName)),
			ReportStatus:   cfg.Status.Reporter("load balancers in "+n.ServiceRange.String(), health.Node(cfg.Node.NodeName)),
			Log:            cfg.Log.With("component", "serviceproxy"),
		})
		if err != nil {
			return nil, err
		}
		proxies = append(proxies, proxy)
	}
	return proxies, nil
}

func dropManagedFields(obj any) (any, error) {
	if o, ok := obj.(metav1.Object); ok {
		o.SetManagedFields(nil)
	}
	return obj, nil
}

// AddEarly adds the components that do not need the API. They do not delay its start.
func (s *Services) AddEarly(g *rungroup.Group, bridgeReady <-chan struct{}) {
	g.Add("DNS server", s.dns.Run)
	proxyNames := []string{"service proxy", "IPv6 service proxy"}
	for i, proxy := range s.proxies {
		g.Add(proxyNames[i], func(ctx context.Context) error {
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

// AddLate adds the components that need the API. Components added after it start once pods can reach
// the DNS server and the API's Service, and NetworkPolicies are known.
func (s *Services) AddLate(g *rungroup.Group) {
	g.Add("load balancer handover", func(ctx context.Context) error {
		s.handOverLoadBalancers(ctx)
		s.retry(ctx, func() error { return s.releaseSpareNodePorts(ctx) })
		<-ctx.Done()
		return nil
	})
	g.Add("DNS records", s.records.Run)
	g.AddReady("service informers", func(ctx context.Context) error {
		s.informers.Start(ctx.Done())
		<-ctx.Done()
		s.informers.Shutdown()
		return nil
	}, s.proxies[0].Attempted())
	policiesKnown := make(chan struct{})
	g.AddReady("network policies", func(ctx context.Context) error { return s.runPolicies(ctx, policiesKnown) }, policiesKnown)
}

// WaitDrained waits until no Service sends new connections to a pod's address.
func (s *Services) WaitDrained(ctx context.Context, pod netip.Addr) {
	if s.cfg.APIFailed() {
		return // no rule will change
	}
	for _, proxy := range s.proxies {
		proxy.WaitDrained(ctx, pod)
	}
}

// APIClusterIP returns the cluster IP at which a pod reaches the API, if there is one.
func (s *Services) APIClusterIP(hostNetwork bool) netip.Addr {
	return s.proxies[0].APIClusterIP(hostNetwork)
}

// HostAddress returns the IPv4 address at which other hosts reach Services, if there is one.
func (s *Services) HostAddress() netip.Addr { return s.proxies[0].HostAddress() }

// ExternalAddresses returns, for each IP family of the pods, the first address at which other hosts
// reach this host. It is empty without an uplink.
func (s *Services) ExternalAddresses() ([]netip.Addr, error) {
	var all []netip.Addr
	for _, subnet := range (podnet.Net{Subnet: s.cfg.Instance.Subnet, SubnetIPv6: s.cfg.Instance.SubnetIPv6}).Subnets() {
		_, external, err := podnet.HostAddresses(subnet.Addr().Is6())
		if err != nil {
			return nil, err
		}
		if len(external) > 0 {
			all = append(all, external[0])
		}
	}
	return all, nil
}
