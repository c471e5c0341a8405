package dra

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"
	drav1 "k8s.io/kubelet/pkg/apis/dra/v1"
	drav1beta1 "k8s.io/kubelet/pkg/apis/dra/v1beta1"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

// PluginType is the type with which DRA drivers register.
const PluginType = registration.DRAPlugin

// A plugin is one instance of a driver. During a rolling update a driver has two.
type plugin struct {
	driver   string
	endpoint string
	conn     *grpc.ClientConn
	client   drav1.DRAPluginClient

	// Manager.mu guards the fields below.
	connected bool
	health    map[deviceID]deviceHealth
}

// Register adds a plugin that offers the named gRPC services. Its endpoint need not be listening yet.
func (m *Manager) Register(_ context.Context, driver, endpoint string, services []string) error {
	if problems := validation.IsDNS1123Subdomain(strings.ToLower(driver)); len(problems) > 0 {
		return fmt.Errorf("invalid DRA driver name %.63q: %s", driver, problems[0])
	}
	hasV1 := slices.Contains(services, drav1.DRAPluginService)
	if !hasV1 && !slices.Contains(services, drav1beta1.DRAPluginService) {
		return fmt.Errorf("DRA driver %s offers neither %s nor %s", driver, drav1.DRAPluginService, drav1beta1.DRAPluginService)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if slices.ContainsFunc(m.mu.plugins[driver], func(p *plugin) bool { return p.endpoint == endpoint }) {
		return fmt.Errorf("DRA driver %s is already registered with endpoint %s", driver, endpoint)
	}

	conn, err := dial(endpoint, m.metrics.interceptor(driver))
	if err != nil {
		return fmt.Errorf("connect to DRA driver %s: %w", driver, err)
	}
	p := &plugin{driver: driver, endpoint: endpoint, conn: conn, client: drav1.NewDRAPluginClient(conn)}
	if !hasV1 {
		p.client = drav1beta1.V1Beta1ClientWrapper{DRAPluginClient: drav1beta1.NewDRAPluginClient(conn)}
	}
	m.mu.plugins[driver] = append(m.mu.plugins[driver], p)
	m.syncWipeLocked(driver)
	m.spawn(func(ctx context.Context) { m.serve(ctx, p, services) })
	return nil
}

// Deregister removes a plugin. The claims that it prepared remain.
func (m *Manager) Deregister(driver, endpoint string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	plugins := m.mu.plugins[driver]
	i := slices.IndexFunc(plugins, func(p *plugin) bool { return p.endpoint == endpoint })
	if i < 0 {
		return
	}
	_ = plugins[i].conn.Close() // ends serve; fails only if serve has closed the connection
	m.mu.plugins[driver] = slices.Delete(plugins, i, i+1)
	if len(m.mu.plugins[driver]) == 0 {
		delete(m.mu.plugins, driver)
	}
	m.syncWipeLocked(driver)
}

func dial(endpoint string, interceptor grpc.UnaryClientInterceptor) (*grpc.ClientConn, error) {
	// gRPC's default backoff grows to two minutes, during which a restarted driver would count as absent.
	reconnect := backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 2, MaxDelay: 5 * time.Second}
	return grpc.NewClient("passthrough:///localhost",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", endpoint)
		}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: 20 * time.Second}),
		grpc.WithIdleTimeout(0),
		grpc.WithUnaryInterceptor(interceptor))
}

// serve maintains a plugin's connection until the plugin is deregistered or ctx is done. A driver
// that crashes leaves its socket behind, so only the connection shows whether it is there.
func (m *Manager) serve(ctx context.Context, p *plugin, services []string) {
	defer func() { _ = p.conn.Close() }() // fails only if Deregister has closed it
	served, stop := context.WithCancel(ctx)
	defer stop()
	if client := healthClient(p.conn, services); client != nil {
		m.spawn(func(context.Context) { m.watchHealth(served, p, client) })
	}
	for {
		state := p.conn.GetState()
		if state == connectivity.Shutdown {
			return
		}
		m.notify(m.setConnected(p, state == connectivity.Ready))
		if state == connectivity.Idle {
			p.conn.Connect()
		}
		if !p.conn.WaitForStateChange(ctx, state) {
			return
		}
	}
}

// setConnected records the state of a plugin's connection, and returns the pods that should retry.
func (m *Manager) setConnected(p *plugin, connected bool) (waiting sets.Set[types.UID]) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p.connected == connected {
		return nil
	}
	p.connected = connected
	m.syncWipeLocked(p.driver)
	if connected {
		waiting = m.mu.waiting
		m.mu.waiting = sets.New[types.UID]()
	}
	return waiting
}

// pluginFor returns the plugin that should serve a pod: the driver's newest connected plugin, or else its
// newest plugin, whose first connection may be under way.
func (m *Manager) pluginFor(driver string, pod types.UID) (*plugin, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	plugins := m.mu.plugins[driver]
	for _, p := range slices.Backward(plugins) {
		if p.connected {
			return p, nil
		}
	}
	m.mu.waiting.Insert(pod)
	if len(plugins) == 0 {
		return nil, fmt.Errorf("DRA driver %s is not registered: start its plugin on this node", driver)
	}
	return plugins[len(plugins)-1], nil
}
