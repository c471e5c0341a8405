package standalone

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/componentmetrics"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/localapi"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/control/statusapi"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// prepare creates all components and binds their ports, but starts none.
func (n *node) prepare(ctx context.Context) error {
	last, err := nodeconfig.LoadSaved(n.in)
	if err != nil {
		return err
	}
	if err := n.compareWith(last); err != nil {
		return err
	}
	if n.serviceRange, err = nodeconfig.LoadServiceRange(n.in); err != nil {
		return err
	}
	endpoint, err := n.prepareRuntime()
	if err != nil {
		return err
	}
	if err := bypassProxy(netip.PrefixFrom(n.address, n.address.BitLen()), n.in.Subnet, n.in.SubnetIPv6, n.serviceRange.IPv4, n.serviceRange.IPv6); err != nil {
		return err
	}
	n.metrics = prometheus.NewRegistry()
	componentmetrics.Register(n.metrics)
	if err := n.prepareAPI(ctx, last); err != nil {
		return err
	}
	if err := n.prepareServices(); err != nil {
		return err
	}
	if err := n.prepareKubelet(ctx, last, endpoint); err != nil {
		return err
	}
	if err := n.prepareMetricsAPI(); err != nil {
		return err
	}
	if err := n.prepareManifests(); err != nil {
		return err
	}
	if err := n.prepareDisks(); err != nil {
		return err
	}
	n.prepareArchives()
	if err := n.prepareNotifier(); err != nil {
		return err
	}
	running := n.cfg
	running.APIPort, running.KubeletPort = new(n.api.Port()), new(n.kubeletPort())
	return nodeconfig.Save(n.in, running)
}

// prepareRuntime configures the private containerd, unless the runtime is external, and determines
// the node's address.
func (n *node) prepareRuntime() (endpoint string, err error) {
	if n.cfg.ContainerRuntimeEndpoint != "" {
		n.status.SetComponent(componentRuntime, control.External, n.cfg.ContainerRuntimeEndpoint)
		n.address, err = uplink()
		return n.cfg.ContainerRuntimeEndpoint, err
	}
	cfg := nodeconfig.RuntimeHost(n.in, n.log.With("component", componentRuntime), n.cfg.Progress)
	if cfg.RuntimeDir, err = runtimehost.FindRuntimeDir(); err != nil {
		return "", err
	}
	cfg.NodePorts = n.nodePorts // the ports are bound before anything runs
	cfg.ReportProblem, cfg.ReportNetwork = n.onRuntimeProblem, n.networkReporter()
	cfg.Mirrors, cfg.Proxy = n.cfg.Images.Mirrors, n.cfg.Images.Proxy
	cfg.Handlers, cfg.PodsPerShim = n.cfg.RuntimeHandlers, ptr.Deref(n.cfg.PodsPerShim, 0)
	n.address = n.in.Gateway()
	n.host = runtimehost.New(cfg)
	return n.host.Endpoint(), nil
}

// uplink returns the source address of the host's default route, or loopback if there is none.
func uplink() (netip.Addr, error) {
	// No packet is sent: the kernel only looks up the route.
	conn, err := net.Dial("udp4", "192.0.2.1:9") //nolint:noctx // does not block
	if err != nil {
		return netip.AddrFrom4([4]byte{127, 0, 0, 1}), nil //nolint:nilerr // having no network is not an error
	}
	addr := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
	return addr, conn.Close()
}

func (n *node) prepareAPI(ctx context.Context, last nodeconfig.Config) (err error) {
	if n.api, err = n.newAPI(candidatePorts(*n.cfg.APIPort, last.APIPort)); err != nil {
		return err
	}
	n.api.Handle(statusapi.Path, statusapi.Handler(n.apiStatus))
	err = n.writeKubeconfig()
	if err == nil {
		err = n.listenOnExtraAddresses(ctx)
	}
	if err != nil {
		return errors.Join(err, n.api.Close())
	}
	n.logExternalAccess()
	return nil
}

// writeKubeconfig writes the administrator's current credentials.
func (n *node) writeKubeconfig() error {
	kubeconfig, err := n.api.AdminKubeconfig()
	if err != nil {
		return err
	}
	return atomicfile.Write(n.in.Kubeconfig(), kubeconfig, 0o600)
}

// newAPI creates the API server on the first of ports that is free.
func (n *node) newAPI(ports []int) (api *localapi.Server, err error) {
	host := "127.0.0.1"
	if _, wildcard := n.cfg.BindAddresses(); wildcard.IsValid() {
		host = wildcard.String()
	}
	for _, port := range ports {
		api, err = localapi.New(localapi.Config{
			DataDir: n.in.Path("etcd"), PKIDir: n.in.Path("pki"), RunDir: n.in.Run(), ServiceCIDR: n.serviceRange.IPv4.String(), ServiceCIDRIPv6: n.serviceRange.IPv6,
			Listen: []string{net.JoinHostPort(host, strconv.Itoa(port))}, Names: n.apiNames(), MoreNames: n.dynamicAPINames,
			AdvertiseAddress: n.address, NodeName: n.cfg.NodeName, DialKubelet: n.dialKubelet, StaticPods: n.staticPods,
			AdminRenewed: n.writeKubeconfig, Metrics: n.metrics, Log: n.log.With("component", componentAPI),
		})
		if !errors.Is(err, syscall.EADDRINUSE) {
			return api, err
		}
	}
	return nil, fmt.Errorf("%w (choose another with --api-port, 0 for any)", err)
}

// candidatePorts returns the ports to try. For port 0 the previous run's port comes first, so that
// clients find the node again after a restart.
func candidatePorts(configured int, last *int) []int {
	if configured == 0 && last != nil && *last != 0 {
		return []int{*last, 0}
	}
	return []int{configured}
}

// listen listens on an address that the host may not have yet: the bridge is created with the
// container runtime.
func listen(ctx context.Context, address netip.Addr, port int) (net.Listener, error) {
	cfg := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		errControl := raw.Control(func(fd uintptr) {
			err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_FREEBIND, 1)
		})
		return errors.Join(err, errControl)
	}}
	return cfg.Listen(ctx, "tcp", netip.AddrPortFrom(address, uint16(port)).String())
}

func (n *node) prepareKubelet(ctx context.Context, last nodeconfig.Config, endpoint string) error {
	config := n.api.KubeletConfig()
	config.QPS = -1 // the server is in this process and limits its own load
	config.Wrap(componentmetrics.NewRequests(n.metrics).Wrap)
	client, err := kubeapi.New(config)
	if err != nil {
		return err
	}
	listeners, err := n.kubeletListeners(ctx, candidatePorts(*n.cfg.KubeletPort, last.KubeletPort))
	if err != nil {
		return err
	}
	n.kubeletListener = listeners[0]
	health, err := n.healthListener(ctx)
	if err != nil {
		return err
	}
	serving, err := n.api.KubeletServing(n.address.String())
	if err != nil {
		return err
	}
	n.kubeletTLS = newKubeletTLS(n.cfg.Kubelet.TLSSettings, serving, n.api.CACert(), n.log)
	if n.kubeletTLS.files != nil {
		l, err := n.listenForAPI(ctx)
		if err != nil {
			return err
		}
		listeners = append(listeners, l)
	}
	providers, err := n.cfg.CredentialProviders()
	if err != nil {
		return err
	}
	agent := kubelet.Config{
		ImageCredentials: n.cfg.Images.Secrets, CredentialProviders: providers,
		NodeName: n.cfg.NodeName, Addresses: n.addresses(), Dir: n.in.KubeletDir(), PLEGThreshold: n.cfg.RelistThreshold(),
		Client: client, ServiceHost: n.address.String(), ServicePort: strconv.Itoa(n.api.Port()), AllowAPIReferences: true,
		Listeners: listeners, HealthListener: health, ClientCAs: n.kubeletTLS.clientCAs, Certificate: n.kubeletTLS.certificate,
		HostPorts: n.hostPorts(), PressureTaints: true, ShutdownName: n.in.ID, Metrics: n.metrics, Log: n.log,
	}
	if n.services != nil {
		agent.WaitDrained, agent.Forwarder = n.services.waitDrained, n.address
	}
	configuration, err := nodeconfig.EffectiveKubelet(n.cfg, n.in, endpoint, n.kubeletPort())
	if err == nil {
		err = agent.Configure(configuration)
	}
	if err == nil {
		err = n.limitPods(&agent, configuration)
	}
	if err != nil {
		return err
	}
	if n.host == nil { // the driver that an external runtime reports takes precedence
		agent.CgroupDriver = configuration.CgroupDriver
	} else {
		agent.RuntimeInterceptors = n.host.Interceptors()
	}
	agent.LocalImageFallback = true
	if len(agent.Shutdown) == 0 { // an earlier configuration may have enabled graceful shutdown
		if err := kubelet.RemoveLogindOverride(n.in.ID); err != nil {
			return fmt.Errorf("remove the logind configuration: %w", err)
		}
	}
	n.kubelet, err = kubelet.New(agent)
	return err
}

// kubeletListeners listens on loopback and the node's address, on the first of ports that is free.
func (n *node) kubeletListeners(ctx context.Context, ports []int) (ls []net.Listener, err error) {
	for _, port := range ports {
		var loopback net.Listener
		loopback, err = listen(ctx, netip.AddrFrom4([4]byte{127, 0, 0, 1}), port)
		if errors.Is(err, syscall.EADDRINUSE) {
			continue
		}
		if err != nil {
			return nil, err
		}
		ls = append(ls, loopback)
		if n.address.IsLoopback() {
			return ls, nil
		}
		bridge, err := listen(ctx, n.address, loopback.Addr().(*net.TCPAddr).Port)
		if err != nil {
			return nil, errors.Join(err, loopback.Close())
		}
		return append(ls, bridge), nil
	}
	return nil, fmt.Errorf("serve the kubelet's API: %w (choose another with --kubelet-port, 0 for any)", err)
}

// nodePorts returns the ports on which the node itself listens.
func (n *node) nodePorts() []int { return []int{n.api.Port(), n.kubeletPort()} }

// hostPorts returns the tracker of host port owners, or nil with an external runtime, which has its
// own pod network.
func (n *node) hostPorts() *podnet.HostPorts {
	if n.host == nil {
		return nil
	}
	return &podnet.HostPorts{Net: podnet.Net{ID: n.in.ID, Subnet: n.in.Subnet, SubnetIPv6: n.in.SubnetIPv6, AgentPorts: n.nodePorts()}}
}

func (n *node) kubeletPort() int { return n.kubeletListener.Addr().(*net.TCPAddr).Port }
