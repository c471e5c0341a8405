package serviceproxy

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	coreinformers "k8s.io/client-go/informers/core/v1"
	discoveryinformers "k8s.io/client-go/informers/discovery/v1"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kubernetes/pkg/proxy"

	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/netwatch"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/network/portregistry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

const (
	// socketScanInterval bounds the time until a Service notices a new
	// listener, or takes a port that became free. The kernel reports neither.
	socketScanInterval = 10 * time.Second
	// drainTimeout bounds WaitDrained. A healthy node needs only a small fraction of that time.
	drainTimeout = 5 * time.Second
)

// Config configures a Proxy. A field is required unless its comment gives a default.
type Config struct {
	Network  Network
	NodeName string
	// Services, EndpointSlices and Namespaces are started by the caller, after New.
	Services       coreinformers.ServiceInformer
	EndpointSlices discoveryinformers.EndpointSliceInformer
	Namespaces     coreinformers.NamespaceInformer
	// Client writes events and the status of LoadBalancer Services.
	Client corev1client.CoreV1Interface
	// Ports records which Services hold ports of the host, and which ports are held by workloads.
	Ports *portregistry.Registry
	// NoLoadBalancer leaves LoadBalancer Services to another controller. Default: the host serves
	// those without a class.
	NoLoadBalancer bool
	// Servers are the servers in the node's settings, whose ports no limited namespace gets. Default: none.
	Servers []nodeconfig.Server
	// Resolve returns the addresses of a server's name, or none if the lookup fails. Calls may be concurrent.
	Resolve func(ctx context.Context, name string) []netip.Addr
	// Report receives the current problems each time they change.
	Report func([]health.Problem)
	// ReportStatus is like Report, for the problems that arise in writing the status of Services.
	ReportStatus func([]health.Problem)
	Log          *slog.Logger
}

// A Proxy syncs the kernel's rules with the Services of the API.
type Proxy struct {
	cfg             Config
	serviceChanges  *proxy.ServiceChangeTracker
	endpointChanges *proxy.EndpointsChangeTracker
	handlers        []cache.DoneChecker // done once the trackers have the initial lists
	changed         notify.Signal
	attempted       chan struct{}
	status          *statusWriter
	problems        []health.Problem // last reported; owned by the sync loop

	mu     sync.Mutex // guards the fields below
	dns    netip.AddrPort
	listed bool           // whether the API's Services have been applied
	ports  []*servicePort // the ports that were last applied
	synced chan struct{}  // closed and replaced whenever ports is replaced
	// podsOnly is set while the host itself cannot reach cluster IPs, because of an overlap.
	podsOnly bool
}

// New registers the Proxy's event handlers.
func New(cfg Config) (*Proxy, error) {
	p := &Proxy{
		cfg:             cfg,
		serviceChanges:  proxy.NewServiceChangeTracker(cfg.Network.ipFamily(), cfg.newPortInfo, nil),
		endpointChanges: proxy.NewEndpointsChangeTracker(cfg.Network.ipFamily(), cfg.NodeName, nil, nil),
		changed:         notify.NewSignal(),
		attempted:       make(chan struct{}),
		status:          newStatusWriter(cfg),
		synced:          make(chan struct{}),
	}
	services, err := cfg.Services.Informer().AddEventHandler(handler(p.onService))
	if err != nil {
		return nil, err
	}

	endpointSlices, err := cfg.EndpointSlices.Informer().AddEventHandler(handler(p.onEndpointSlice))
	if err != nil {
		return nil, err
	}

	namespaces, err := cfg.Namespaces.Informer().AddEventHandler(handler(func(_, _ *v1.Namespace) { p.changed.Notify() }))
	if err != nil {
		return nil, err
	}
	cfg.Ports.Subscribe(p.changed)
	p.handlers = []cache.DoneChecker{services.HasSyncedChecker(), endpointSlices.HasSyncedChecker(), namespaces.HasSyncedChecker()}
	return p, nil
}

// handler returns an event handler that calls onChange for every event. previous is nil for an
// addition, and current is nil for a deletion.
func handler[T any](onChange func(previous, current *T)) cache.ResourceEventHandler {
	return cache.ResourceEventHandlerFuncs{
		AddFunc:    func(obj any) { onChange(nil, obj.(*T)) },
		UpdateFunc: func(old, obj any) { onChange(old.(*T), obj.(*T)) },
		DeleteFunc: func(obj any) {
			if tombstone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
				obj = tombstone.Obj
			}
			onChange(obj.(*T), nil)
		},
	}
}

func (p *Proxy) onService(previous, current *v1.Service) {
	if p.serviceChanges.Update(unlessForeign(previous), unlessForeign(current)) {
		p.changed.Notify()
	}
	if current != nil && p.cfg.isHostBalanced(current) {
		p.status.changed.Notify()
		p.changed.Notify() // its problems may have changed
	}
}

// unlessForeign returns the Service, or nil if the Service belongs to another proxy.
func unlessForeign(service *v1.Service) *v1.Service {
	if service != nil {
		if _, ok := service.Labels[loadbalancer.ProxyNameLabel]; !ok {
			return service
		}
	}
	return nil
}

func (p *Proxy) onEndpointSlice(previous, current *discoveryv1.EndpointSlice) {
	const label = discoveryv1.LabelServiceName
	changed := false
	if previous != nil {
		hasLeftService := current == nil || current.Labels[label] != previous.Labels[label]
		if hasLeftService && p.endpointChanges.EndpointSliceUpdate(previous, true) {
			changed = true
		}
	}
	if current != nil && current.Labels[label] != "" {
		if p.endpointChanges.EndpointSliceUpdate(current, false) {
			changed = true
		}
	}
	if changed {
		p.changed.Notify()
	}
}

// SetDNS redirects port 53 of the bridge's address to a name server.
func (p *Proxy) SetDNS(address netip.AddrPort) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dns = address
	p.changed.Notify()
}

// APIClusterIP returns the cluster IP at which a pod reaches the API. It returns the zero value for a pod on
// the host's network while another network of the host overlaps the Service range.
func (p *Proxy) APIClusterIP(hostNetwork bool) netip.Addr {
	p.mu.Lock()
	defer p.mu.Unlock()
	if hostNetwork && p.podsOnly {
		return netip.Addr{}
	}
	return p.cfg.Network.apiClusterIP()
}

// Attempted is closed after the first sync, which does not wait for the API.
func (p *Proxy) Attempted() <-chan struct{} { return p.attempted }

// Run syncs the rules until ctx is done, and leaves them in place. The bridge must
// exist. Failures are retried and reported as problems.
func (p *Proxy) Run(ctx context.Context) error {
	watcher, err := netwatch.Open(p.cfg.Network.isIPv6())
	if err != nil {
		return err
	}
	if err := podnet.LoadBridgeNetfilter(ctx); err != nil {
		p.cfg.Log.Warn("cannot load br_netfilter; a pod reached through a Service sees the node as its client", "err", err)
	}

	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { watcher.Run(ctx) })
	wg.Go(func() { p.status.run(ctx) })
	wg.Go(func() {
		if cache.WaitFor(ctx, "", p.handlers...) {
			p.changed.Notify()
		}
	})
	p.syncLoop(ctx, watcher.Changed())
	return nil
}

func (p *Proxy) syncLoop(ctx context.Context, hostChanged <-chan struct{}) {
	attempted := sync.OnceFunc(func() { close(p.attempted) })
	s := newSyncer(p.cfg)
	failures := 0
	inspect := true
	for {
		err := p.sync(ctx, s, inspect)
		if ctx.Err() != nil {
			return
		}
		attempted()
		p.report(s, err)
		if err != nil {
			failures++
			delay := retry.Backoff(failures, 100*time.Millisecond, 30*time.Second)
			p.cfg.Log.Warn("cannot sync the rules of Services", "err", err, "backoff", delay)
			inspect = true
			if !retry.Sleep(ctx, delay) {
				return
			}
			continue
		}
		failures = 0
		inspect = false
		select {
		case <-ctx.Done():
			return
		case <-p.changed:
		case <-s.nextSocketScan():
		case <-hostChanged:
			inspect = true
		}
	}
}

// sync applies the pending changes. With inspect it first reads the host's state.
func (p *Proxy) sync(ctx context.Context, s *syncer, inspect bool) error {
	listed := !slices.ContainsFunc(p.handlers, func(h cache.DoneChecker) bool { return !cache.IsDone(h) })
	if listed && s.update(p.serviceChanges, p.endpointChanges) {
		inspect = true
	}
	if inspect {
		if err := s.inspect(ctx); err != nil {
			return err
		}
	}

	p.mu.Lock()
	dns := p.dns
	p.podsOnly = s.host.overlap != nil
	p.mu.Unlock()
	if !listed {
		return s.applyBase(ctx, dns)
	}
	p.cfg.Ports.Refresh(ctx, p.cfg.Network.requests(s.sorted))
	if err := s.apply(ctx, dns); err != nil {
		return err
	}

	errPending := s.deletePendingConnections() // this must happen before WaitDrained returns
	p.mu.Lock()
	p.listed = true
	p.ports = s.sorted
	close(p.synced)
	p.synced = make(chan struct{})
	p.mu.Unlock()
	p.status.set(s.outcome())
	errStale := s.deleteStaleFlows(dns)
	return errors.Join(errPending, errStale) // the two cleanups are independent
}

func (p *Proxy) report(s *syncer, errSync error) {
	problems := s.problems(errSync)
	if !slices.Equal(problems, p.problems) {
		p.problems = problems
		p.cfg.Report(problems)
	}
}

// WaitDrained returns once the rules treat a pod's address as terminating or do
// not contain it. Stopping a deleted pod only after that lets a server close its
// listener on SIGTERM without refusing a connection. It also waits for the first
// rules, which may contain the address. It gives up after a few seconds, or when
// ctx is done.
func (p *Proxy) WaitDrained(ctx context.Context, pod netip.Addr) {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	for {
		p.mu.Lock()
		listed := p.listed
		ports := p.ports
		synced := p.synced
		p.mu.Unlock()
		if listed && !slices.ContainsFunc(ports, func(s *servicePort) bool { return slices.Contains(s.active, pod) }) {
			return
		}
		select {
		case <-synced:
		case <-ctx.Done():
			return
		}
	}
}
