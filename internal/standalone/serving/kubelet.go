package serving

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// KubeletConfig configures a Kubelet. All fields are required.
type KubeletConfig struct {
	Settings nodeconfig.KubeletSettings
	// Address is the address at which pods reach the node.
	Address netip.Addr
	// Ports are the ports to try. The first free port is used.
	Ports []int
	// Socket is the path of a unix socket, which is used only if the settings name a certificate file. The
	// embedded API does not trust that certificate, so it connects here and gets the node's own.
	Socket string

	Certificate *pki.Leaf // the node's own serving certificate
	CACert      []byte    // the node's own CA
	Log         *slog.Logger
}

// Kubelet has the listeners and certificates of the kubelet API.
type Kubelet struct {
	*kubeletTLS
	cfg       KubeletConfig
	listeners []net.Listener // loopback first
	healthz   net.Listener   // nil if disabled
}

// NewKubelet binds the kubelet's ports.
func NewKubelet(ctx context.Context, cfg KubeletConfig) (*Kubelet, error) {
	listeners, err := listenOnFreePort(ctx, cfg.Address, cfg.Ports)
	if err != nil {
		return nil, err
	}
	certificates := newKubeletTLS(cfg.Settings.TLSSettings, cfg.Certificate, cfg.CACert, cfg.Log)
	if certificates.configuredCert != nil {
		l, err := listenOnSocket(ctx, cfg.Socket)
		if err != nil {
			return nil, errors.Join(err, closeAll(listeners))
		}
		listeners = append(listeners, l)
	}
	k := &Kubelet{kubeletTLS: certificates, cfg: cfg, listeners: listeners}
	if port := ptr.Deref(cfg.Settings.HealthzPort, 0); port != 0 {
		address := netip.MustParseAddr(cmp.Or(cfg.Settings.HealthzBindAddress, "127.0.0.1"))
		k.healthz, err = listen(ctx, address, int(port))
		if err != nil {
			err = fmt.Errorf("serve the kubelet's health endpoint: %w (choose another port with kubelet.healthzPort, 0 for none)", err)
			return nil, errors.Join(err, closeAll(listeners))
		}
	}
	return k, nil
}

// Port returns the port of the kubelet API.
func (k *Kubelet) Port() int { return k.listeners[0].Addr().(*net.TCPAddr).Port }

// Listeners returns the listeners of the kubelet API.
func (k *Kubelet) Listeners() []net.Listener { return k.listeners }

// HealthListener returns the listener of the unauthenticated health port, or nil if it is disabled.
func (k *Kubelet) HealthListener() net.Listener { return k.healthz }

// Dial is the embedded API's dialer for kubelets. It redirects connections to this kubelet to
// [KubeletConfig.Socket] if a certificate file is configured.
func (k *Kubelet) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	if k.configuredCert != nil && address == netip.AddrPortFrom(k.cfg.Address, uint16(k.Port())).String() {
		network = "unix"
		address = k.cfg.Socket
	}
	dialer := net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second} // as upstream's
	return dialer.DialContext(ctx, network, address)
}

// listenOnFreePort listens on loopback and on address, on the first of ports that is free.
func listenOnFreePort(ctx context.Context, address netip.Addr, ports []int) (_ []net.Listener, err error) {
	for _, port := range ports {
		var local net.Listener
		local, err = listen(ctx, loopback, port)
		if errors.Is(err, syscall.EADDRINUSE) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if address.IsLoopback() {
			return []net.Listener{local}, nil
		}
		bridge, err := listen(ctx, address, local.Addr().(*net.TCPAddr).Port)
		if err != nil {
			return nil, errors.Join(err, local.Close())
		}
		return []net.Listener{local, bridge}, nil
	}
	return nil, fmt.Errorf("serve the kubelet's API: %w (choose another with --kubelet-port, 0 for any)", err)
}

func listenOnSocket(ctx context.Context, socket string) (net.Listener, error) {
	// A killed process may have left the socket file behind.
	if err := os.Remove(socket); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "unix", socket)
	if err != nil {
		return nil, fmt.Errorf("listen on the kubelet API's socket: %w", err)
	}
	if err := os.Chmod(socket, 0o600); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}
