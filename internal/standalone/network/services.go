package network

import (
	"context"
	"log/slog"
	"net/netip"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/network/clusterdns"
	"github.com/holdfast-dev/holdfast/internal/standalone/network/serviceproxy"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// ServicesConfig configures Services. All fields are required.
type ServicesConfig struct {
	Node         nodeconfig.Config
	Instance     *instance.Instance
	ServiceRange nodeconfig.CIDRs
	API          *rest.Config
	Status       *control.StatusRegistry
	Log          *slog.Logger
}

// Services holds the components that route Services and resolve their names.
type Services struct {
	informers informers.SharedInformerFactory
	proxies   []*serviceproxy.Proxy // one for each IP family, IPv4 first
	dns       *clusterdns.Supervisor
	records   *clusterdns.Publisher
}

// NewServices creates the components, and starts none.
func NewServices(cfg ServicesConfig) (*Services, error) {
	client, err := kubernetes.NewForConfig(cfg.API)
	if err != nil {
		return nil, err
	}
	factory := informers.NewSharedInformerFactoryWithOptions(client, 0, informers.WithTransform(dropManagedFields))
	proxies, err := newProxies(cfg, client, factory)
	if err != nil {
		return nil, err
	}
	dns, records, err := newDNS(cfg, factory, proxies[0])
	if err != nil {
		return nil, err
	}
	return &Services{informers: factory, proxies: proxies, dns: dns, records: records}, nil
}

func newProxies(cfg ServicesConfig, client kubernetes.Interface, factory informers.SharedInformerFactory) ([]*serviceproxy.Proxy, error) {
	in := cfg.Instance
	networks := []serviceproxy.Network{{ID: in.ID, Bridge: in.Bridge(), PodSubnet: in.Subnet, ServiceRange: cfg.ServiceRange.IPv4}}
	if cfg.ServiceRange.IPv6.IsValid() {
		networks = append(networks, serviceproxy.Network{ID: in.ID, Bridge: in.Bridge(), PodSubnet: in.SubnetIPv6, ServiceRange: cfg.ServiceRange.IPv6})
	}
	var proxies []*serviceproxy.Proxy
	for _, n := range networks {
		proxy, err := serviceproxy.New(serviceproxy.Config{
			Network:        n,
			NodeName:       cfg.Node.NodeName,
			Services:       factory.Core().V1().Services(),
			EndpointSlices: factory.Discovery().V1().EndpointSlices(),
			Client:         client.CoreV1(),
			Report:         cfg.Status.Reporter("service proxy for "+n.ServiceRange.String(), health.Node(cfg.Node.NodeName)),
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

// AddLate adds the components that need the API. Those added after it start once pods can reach
// the DNS server.
func (s *Services) AddLate(g *rungroup.Group) {
	g.Add("DNS records", s.records.Run)
	g.AddReady("service informers", func(ctx context.Context) error {
		s.informers.Start(ctx.Done())
		<-ctx.Done()
		s.informers.Shutdown()
		return nil
	}, s.proxies[0].Attempted())
}

// WaitDrained waits until no Service sends new connections to a pod's address.
func (s *Services) WaitDrained(ctx context.Context, pod netip.Addr) {
	for _, proxy := range s.proxies {
		proxy.WaitDrained(ctx, pod)
	}
}

// HostAddress returns the IPv4 address at which other hosts reach Services, if there is one.
func (s *Services) HostAddress() netip.Addr { return s.proxies[0].HostAddress() }
