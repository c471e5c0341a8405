package controlplane

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// healthInterval is the interval between health checks.
	healthInterval = 100 * time.Millisecond
	// healthTimeout bounds one health check.
	healthTimeout = 5 * time.Second
)

// arguments returns a component's command-line flags.
func (c *Cluster) arguments(name Component) []string {
	switch name {
	case Etcd:
		return c.etcdArguments()
	case APIServer:
		return c.apiServerArguments()
	case ControllerManager:
		return append(c.clientArguments(name),
			// Both controllers are off by default and needed to join a node.
			"--controllers=*,bootstrapsigner,tokencleaner",
			"--use-service-account-credentials=true",
			"--service-account-private-key-file="+c.path("pki", "sa.key"),
			"--root-ca-file="+c.ca.CertFile(),
			"--cluster-signing-cert-file="+c.ca.CertFile(),
			"--cluster-signing-key-file="+c.path("pki", "ca.key"),
			"--service-cluster-ip-range="+c.cfg.ServiceCIDR,
			// The default is a host directory, which the controller would create.
			"--flex-volume-plugin-dir="+c.path("flexvolumes"),
		)
	case Scheduler:
		return c.clientArguments(name)
	default:
		panic("controlplane: no component " + string(name))
	}
}

func (c *Cluster) etcdArguments() []string {
	return []string{
		"--name=controlplane",
		"--data-dir=" + c.path("etcd"),
		// A socket in a directory of mode 0700 needs no certificates.
		"--listen-client-urls=unix://" + socketPath(c.cfg.Dir),
		"--advertise-client-urls=unix://" + socketPath(c.cfg.Dir),
		"--listen-peer-urls=unix://" + c.path("peer.sock"),
		"--initial-advertise-peer-urls=unix://" + c.path("peer.sock"),
		"--initial-cluster=controlplane=unix://" + c.path("peer.sock"),
		// Writes survive a process crash in the page cache. Only a power failure would lose them,
		// and no test cuts the power of its own host.
		"--unsafe-no-fsync=true",
		"--log-level=warn",
	}
}

func (c *Cluster) apiServerArguments() []string {
	args := []string{
		"--etcd-servers=unix://" + socketPath(c.cfg.Dir),
		"--secure-port=" + strconv.Itoa(c.ports[APIServer]),
		"--service-cluster-ip-range=" + c.cfg.ServiceCIDR,
		"--tls-cert-file=" + c.creds.serving.CertFile,
		"--tls-private-key-file=" + c.creds.serving.KeyFile,
		"--client-ca-file=" + c.ca.CertFile(),
		"--authorization-mode=Node,RBAC",
		"--enable-admission-plugins=NodeRestriction",
		"--enable-bootstrap-token-auth=true",
		"--allow-privileged=true",
		"--service-account-issuer=https://kubernetes.default.svc.cluster.local",
		"--service-account-signing-key-file=" + c.path("pki", "sa.key"),
		"--service-account-key-file=" + c.path("pki", "sa.key"),
		"--kubelet-client-certificate=" + c.creds.toKubelet.CertFile,
		"--kubelet-client-key=" + c.creds.toKubelet.KeyFile,
		"--kubelet-preferred-address-types=InternalIP,Hostname",
		// There is no kube-proxy, so the aggregator connects to endpoints directly.
		"--enable-aggregator-routing=true",
		"--requestheader-client-ca-file=" + c.creds.proxyCA,
		"--requestheader-allowed-names=" + proxyUser,
		"--requestheader-username-headers=X-Remote-User",
		"--requestheader-group-headers=X-Remote-Group",
		"--requestheader-extra-headers-prefix=X-Remote-Extra-",
		"--proxy-client-cert-file=" + c.creds.proxy.CertFile,
		"--proxy-client-key-file=" + c.creds.proxy.KeyFile,
	}
	if c.cfg.Address != "" {
		return append(args, "--bind-address=0.0.0.0", "--advertise-address="+c.cfg.Address)
	}
	// Endpoints cannot be loopback addresses, so the "kubernetes" service has none.
	return append(args, "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none")
}

// clientArguments returns the flags of a component that is a client of the API server.
func (c *Cluster) clientArguments(name Component) []string {
	kubeconfig := c.path(string(name) + ".kubeconfig")
	serving := c.creds.clients[name]
	return []string{
		"--kubeconfig=" + kubeconfig,
		"--authentication-kubeconfig=" + kubeconfig,
		"--authorization-kubeconfig=" + kubeconfig,
		"--bind-address=127.0.0.1",
		"--secure-port=" + strconv.Itoa(c.ports[name]),
		"--tls-cert-file=" + serving.CertFile,
		"--tls-private-key-file=" + serving.KeyFile,
		"--leader-elect=false", // single instance
	}
}

// startAll starts each component once its dependencies are healthy.
func (c *Cluster) startAll(ctx context.Context) error {
	if err := c.StartComponent(ctx, Etcd); err != nil {
		return err
	}
	if err := c.StartComponent(ctx, APIServer); err != nil {
		return err
	}
	for _, name := range []Component{ControllerManager, Scheduler} {
		if err := c.startProcess(ctx, name); err != nil {
			return err
		}
	}
	if err := c.bootstrap(ctx); err != nil {
		return err
	}
	return errors.Join(c.waitHealthy(ctx, ControllerManager), c.waitHealthy(ctx, Scheduler))
}

// stopAll stops the running components in reverse start order.
func (c *Cluster) stopAll() {
	for _, name := range slices.Backward(components) {
		if c.process(name) != nil {
			_ = c.stopProcess(name, syscall.SIGTERM) // fails only if the component is not running
		}
	}
}

// StartComponent starts a stopped component and waits until it is healthy or ctx is done.
func (c *Cluster) StartComponent(ctx context.Context, name Component) error {
	if c.process(name) != nil {
		return fmt.Errorf("%s is already running", name)
	}
	if err := c.startProcess(ctx, name); err != nil {
		return err
	}
	return c.waitHealthy(ctx, name)
}

// StopComponent stops a component gracefully and waits for it to exit. Connections to a stopped API
// server are refused.
func (c *Cluster) StopComponent(name Component) error { return c.stopProcess(name, syscall.SIGTERM) }

// KillComponent kills a component, simulating a crash.
func (c *Cluster) KillComponent(name Component) error { return c.stopProcess(name, syscall.SIGKILL) }

// FreezeComponent suspends a component: its port accepts connections but never responds.
// ThawComponent resumes it.
func (c *Cluster) FreezeComponent(name Component) error {
	if err := c.signal(name, syscall.SIGSTOP); err != nil {
		return err
	}
	// One thread receives the signal. Until that thread is scheduled, the others keep serving.
	var info unix.Siginfo
	if err := unix.Waitid(unix.P_PID, c.process(name).cmd.Process.Pid, &info, unix.WSTOPPED|unix.WEXITED|unix.WNOWAIT, nil); err != nil {
		return fmt.Errorf("wait until %s is frozen: %w", name, err)
	}
	return nil
}

// ThawComponent resumes a frozen component.
func (c *Cluster) ThawComponent(name Component) error { return c.signal(name, syscall.SIGCONT) }

func (c *Cluster) signal(name Component, sig syscall.Signal) error {
	p := c.process(name)
	if p == nil {
		return fmt.Errorf("%s is not running", name)
	}
	if err := p.cmd.Process.Signal(sig); err != nil {
		return fmt.Errorf("signal %s: %w", name, err)
	}
	return nil
}

// waitHealthy waits until a component reports that it is healthy.
func (c *Cluster) waitHealthy(ctx context.Context, name Component) error {
	p := c.process(name)
	if p == nil {
		return fmt.Errorf("%s is not running", name)
	}
	client := c.healthClient()
	defer client.CloseIdleConnections()
	for {
		err := c.healthy(ctx, client, name)
		if err == nil {
			c.cfg.Log.Debug("Component is healthy", "component", string(name))
			return nil
		}
		select {
		case <-p.done:
			return fmt.Errorf("%s exited during startup; end of its log:\n%s", name, c.Tail(name))
		default:
		}
		if !retry.Sleep(ctx, healthInterval) {
			return fmt.Errorf("wait for %s: %w; last: %w", name, ctx.Err(), err)
		}
	}
}

// healthClient returns a client that trusts the cluster CA.
func (c *Cluster) healthClient() *http.Client {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(c.ca.CertPEM())
	return &http.Client{
		Timeout:   healthTimeout,
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}},
	}
}

// healthy runs one health check.
func (c *Cluster) healthy(ctx context.Context, client *http.Client, name Component) error {
	if name == Etcd {
		// etcd listens only after it has loaded its data.
		conn, err := (&net.Dialer{Timeout: healthTimeout}).DialContext(ctx, "unix", socketPath(c.cfg.Dir))
		if err != nil {
			return err
		}
		return conn.Close()
	}
	path := "readyz"
	if name == ControllerManager {
		path = "healthz" // it has no readyz endpoint
	}
	url := fmt.Sprintf("https://127.0.0.1:%d/%s", c.ports[name], path)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(io.LimitReader(resp.Body, 2<<10)) // best effort, for the error message
		return fmt.Errorf("%s: %s: %s", url, resp.Status, body)
	}
	return nil
}
