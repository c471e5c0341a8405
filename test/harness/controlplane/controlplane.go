// Package controlplane runs a real Kubernetes control plane for tests: upstream's etcd,
// kube-apiserver with its aggregation layer, kube-controller-manager and kube-scheduler, each in
// its own process, with certificates, service account keys, RBAC and a bootstrap token.
//
// The components share one binary, built from the nested module in server, so that building and
// checking the main module does not compile a control plane.
//
// Tests call Start; commands use New and Run. One directory holds all state: etcd's data, the
// certificates, the kubeconfigs and a log for each component. The components die with the process
// that started them, however it exits.
//
// A Cluster's methods are safe for concurrent use, except that a single component must not be
// started or stopped concurrently.
package controlplane

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
)

// A Component is one process of the control plane.
type Component string

// The components, in the order in which they start.
const (
	Etcd              Component = "etcd"
	APIServer         Component = "kube-apiserver"
	ControllerManager Component = "kube-controller-manager"
	Scheduler         Component = "kube-scheduler"
)

var components = []Component{Etcd, APIServer, ControllerManager, Scheduler}

// maxSocketPath is the longest path that fits in a sockaddr_un, excluding the trailing NUL.
const maxSocketPath = 107

// Config configures a control plane.
type Config struct {
	// Dir is the state directory. It is required, and created if missing. Data from a previous run
	// is reused. The path must be at most 90 bytes long, because it contains etcd's socket.
	Dir string
	// Program is the path of the binary that contains the components. It is required; "make
	// bin/tools/controlplane" builds it.
	Program string
	// Address is an IPv4 address of this host that other network namespaces or hosts can reach. If
	// it is set, kube-apiserver listens on all addresses, since it accepts only one bind address;
	// its certificate covers Address, and the "kubernetes" service points to it. Default: loopback
	// only.
	Address string
	// ServiceCIDR is the range of service addresses. Default: 10.96.0.0/16.
	ServiceCIDR string
	// Arguments are appended to a component's default flags, and so override them.
	Arguments map[Component][]string
	// Log records component starts and stops. Default: discard.
	Log *slog.Logger
}

func (c Config) withDefaults() Config {
	if c.ServiceCIDR == "" {
		c.ServiceCIDR = "10.96.0.0/16"
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}

func (c Config) validate() error {
	var errs []error
	if c.Dir == "" {
		errs = append(errs, errors.New("no directory (Dir)"))
	}
	if len(socketPath(c.Dir)) > maxSocketPath {
		errs = append(errs, fmt.Errorf("the path of the store's socket, %s, is longer than %d bytes: choose a shorter directory", socketPath(c.Dir), maxSocketPath))
	}
	if _, err := exec.LookPath(c.Program); err != nil {
		errs = append(errs, fmt.Errorf("the control plane's program: %w (make bin/tools/controlplane)", err))
	}
	if ip := net.ParseIP(c.Address); c.Address != "" && (ip.To4() == nil || ip.IsLoopback() || ip.IsUnspecified()) {
		errs = append(errs, fmt.Errorf("address %q: want an IPv4 address of this machine that is not loopback", c.Address))
	}
	if ip, _, err := net.ParseCIDR(c.ServiceCIDR); err != nil || ip.To4() == nil {
		errs = append(errs, fmt.Errorf("service CIDR %q: want an IPv4 range such as 10.96.0.0/16", c.ServiceCIDR))
	}
	return errors.Join(errs...)
}

// A Cluster is one control plane.
type Cluster struct {
	cfg    Config
	ports  map[Component]int
	ca     *pki.Authority
	creds  credentials
	token  string // bootstrap token
	starts chan func()
	ended  chan error // unexpected exits; buffered, one per component
	ready  chan struct{}

	// mu guards the fields below.
	mu        sync.Mutex
	processes map[Component]*process
}

// New prepares cfg.Dir: certificates, keys, kubeconfigs. It starts nothing.
func New(cfg Config) (*Cluster, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("control plane: %w", err)
	}
	c := &Cluster{
		cfg:       cfg,
		starts:    make(chan func()),
		ended:     make(chan error, len(components)),
		ready:     make(chan struct{}),
		processes: map[Component]*process{},
	}
	var err error
	if c.ports, err = freePorts(APIServer, ControllerManager, Scheduler); err != nil {
		return nil, err
	}
	for _, dir := range []string{cfg.Dir, c.path("logs"), c.path("flexvolumes")} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, fmt.Errorf("create the control plane's directory: %w", err)
		}
	}
	if c.token, err = bootstrapToken(c.path("bootstrap-token")); err != nil {
		return nil, err
	}
	return c, c.prepareCredentials()
}

// Run runs the control plane until ctx is done, then stops it and retains its data. It returns an
// error if a component exits unexpectedly. Call it only once.
func (c *Cluster) Run(ctx context.Context) error {
	launching, stopLauncher := context.WithCancel(context.WithoutCancel(ctx))
	var launcher sync.WaitGroup
	launcher.Go(func() { launch(launching, c.starts) })
	defer launcher.Wait()
	defer stopLauncher()
	defer c.stopAll()

	if err := c.startAll(ctx); err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return err
	}
	close(c.ready)
	c.cfg.Log.Info("The control plane is ready", "address", c.URL())
	select {
	case <-ctx.Done():
		return nil
	case err := <-c.ended:
		return err
	}
}

// Ready is closed once every component is healthy and the objects that
// clients rely on exist.
func (c *Cluster) Ready() <-chan struct{} { return c.ready }

// URL returns the API server's URL, on Config.Address or else on loopback.
func (c *Cluster) URL() string { return "https://" + c.HostPort() }

// HostPort is the host and port of URL.
func (c *Cluster) HostPort() string {
	host := "127.0.0.1"
	if c.cfg.Address != "" {
		host = c.cfg.Address
	}
	return net.JoinHostPort(host, strconv.Itoa(c.ports[APIServer]))
}

// CA returns the PEM certificate of the cluster CA.
func (c *Cluster) CA() []byte { return c.ca.CertPEM() }

// CAFile returns the path of the CA certificate, with which a kubelet verifies its clients.
func (c *Cluster) CAFile() string { return c.ca.CertFile() }

// Kubeconfig returns the path of the cluster administrator's kubeconfig.
func (c *Cluster) Kubeconfig() string { return c.path("admin.kubeconfig") }

// BootstrapKubeconfig returns the path of the kubeconfig that holds the bootstrap token, with which
// a new kubelet requests its certificate.
func (c *Cluster) BootstrapKubeconfig() string { return c.path("bootstrap.kubeconfig") }

// BootstrapToken is the token (ID.SECRET) of group system:bootstrappers.
func (c *Cluster) BootstrapToken() string { return c.token }

// LogFile returns the path of a component's log.
func (c *Cluster) LogFile(name Component) string { return c.path("logs", string(name)+".log") }

// Config returns the client configuration of a kubeconfig file of this cluster.
func (c *Cluster) Config(kubeconfig string) (*rest.Config, error) {
	cfg, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("read the kubeconfig: %w", err)
	}
	cfg.QPS, cfg.Burst = -1, -1 // no client-side rate limiting in tests
	return cfg, nil
}

func (c *Cluster) path(names ...string) string {
	return filepath.Join(slices.Insert(names, 0, c.cfg.Dir)...)
}

func socketPath(dir string) string { return filepath.Join(dir, "etcd.sock") }

// firstPort and lastPort bound the ports of components. The range is below the ephemeral and node
// port ranges, so that a component's port is still free when it restarts.
const firstPort, lastPort = 20000, 29999

// triedPorts keeps control planes that start concurrently in one process from choosing the same
// ports.
var triedPorts atomic.Int32

// freePorts finds a free port for each component. The ports are not reserved: if another process
// binds one first, the component fails to start.
func freePorts(names ...Component) (map[Component]int, error) {
	ports := map[Component]int{}
	offset := os.Getpid() // concurrent processes start searching at different ports
	for i := 0; i <= lastPort-firstPort && len(ports) < len(names); i++ {
		port := firstPort + (offset*97+int(triedPorts.Add(1)))%(lastPort-firstPort+1)
		l, err := net.Listen("tcp4", net.JoinHostPort("", strconv.Itoa(port))) //nolint:noctx // closed immediately
		if err != nil {
			continue
		}
		ports[names[len(ports)]] = port
		if err := l.Close(); err != nil {
			return nil, fmt.Errorf("look for a free port: %w", err)
		}
	}
	if len(ports) < len(names) {
		return nil, fmt.Errorf("no free port from %d to %d", firstPort, lastPort)
	}
	return ports, nil
}

// Tail returns the end of a component's log, for diagnostics.
func (c *Cluster) Tail(name Component) string {
	const size = 4 << 10
	f, err := os.Open(c.LogFile(name))
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.Size() > size {
		if _, err := f.Seek(-size, io.SeekEnd); err != nil {
			return err.Error()
		}
	}
	data, err := io.ReadAll(f)
	if err != nil {
		return err.Error()
	}
	return string(data)
}
