package clusternode

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"
)

// sockets are the node's listeners.
type sockets struct {
	api      []net.Listener // the kubelet API; empty if disabled
	health   net.Listener   // /healthz; nil if disabled
	readOnly []net.Listener // the read-only port; empty if disabled
}

// listen binds the configured ports.
func (s *sockets) listen(ctx context.Context, k *kubeletconfig.KubeletConfiguration) error {
	if *k.EnableServer {
		api, err := listen(ctx, "address", k.Address, "port", k.Port)
		if err != nil {
			return err
		}
		s.api = []net.Listener{api}
	}
	if k.ReadOnlyPort != 0 {
		readOnly, err := listen(ctx, "address", k.Address, "readOnlyPort", k.ReadOnlyPort)
		if err != nil {
			return err
		}
		s.readOnly = []net.Listener{readOnly}
	}

	if *k.HealthzPort == 0 {
		return nil
	}
	address, err := resolve(ctx, k.HealthzBindAddress)
	if err != nil {
		return fmt.Errorf("healthzBindAddress: %w", err)
	}
	s.health, err = listen(ctx, "healthzBindAddress", address, "healthzPort", *k.HealthzPort)
	return err
}

// resolve returns the address of a host name, preferring IPv4 as net.Listen does. An address is
// returned unchanged.
func resolve(ctx context.Context, host string) (string, error) {
	if _, err := netip.ParseAddr(host); err == nil {
		return host, nil
	}
	all, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return "", err
	}
	first := slices.IndexFunc(all, func(a netip.Addr) bool { return a.Unmap().Is4() })
	// Without an IPv4 address, the index is -1 and the first address is used.
	return all[max(0, first)].Unmap().String(), nil
}

// listen listens on an address that the host may not have yet: a pod bridge is created with the
// first pod. addressField and portField name the configuration fields in errors.
func listen(ctx context.Context, addressField, address, portField string, port int32) (net.Listener, error) {
	addr, err := netip.ParseAddr(address)
	if err != nil {
		return nil, fmt.Errorf("%s %q is not an IP address", addressField, address)
	}
	cfg := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		errControl := raw.Control(func(fd uintptr) {
			err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_FREEBIND, 1)
		})
		return errors.Join(err, errControl)
	}}
	at := netip.AddrPortFrom(addr, uint16(port)).String()
	if addr == netip.IPv4Unspecified() {
		at = fmt.Sprintf(":%d", port) // both families, as upstream
	}

	l, err := cfg.Listen(ctx, "tcp", at)
	if err != nil {
		return nil, fmt.Errorf("%s %d of %s: %w (if an upstream kubelet is running, stop it)", portField, port, address, err)
	}
	return l, nil
}

// close closes all listeners, ignoring those that are already closed.
func (s *sockets) close() error {
	all := slices.Concat(s.api, s.readOnly)
	if s.health != nil {
		all = append(all, s.health)
	}
	var errs []error
	for _, l := range all {
		if err := l.Close(); !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
