// Package serving binds the ports of a standalone node's API and kubelet, and provides the names and
// certificates that they are served under. It starts no goroutines.
package serving

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// Uplink returns the source address of the host's default route, or loopback if there is none.
func Uplink() netip.Addr {
	// No packet is sent: the kernel only looks up the route.
	conn, err := net.Dial("udp4", "192.0.2.1:9") //nolint:noctx // does not block
	if err != nil {
		return loopback
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// CandidatePorts returns the ports to try. For port 0 the previous run's port comes first, so that
// clients find the node again after a restart.
func CandidatePorts(configured int, last *int) []int {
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

func closeAll(listeners []net.Listener) error {
	var errs []error
	for _, l := range listeners {
		errs = append(errs, l.Close())
	}
	return errors.Join(errs...)
}

// CheckNewPorts returns an error if a port of cfg is unavailable. It listens briefly on each port, except
// on the ports of last, which the running agent uses.
func CheckNewPorts(ctx context.Context, last, cfg nodeconfig.Config) error {
	var errs []error
	check := func(flag string, address netip.Addr, port int) {
		if port == 0 || port == *last.APIPort || port == *last.KubeletPort {
			return
		}
		l, err := listen(ctx, address, port)
		if err == nil {
			err = l.Close()
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%w (choose another port with %s, 0 for any)", err, flag))
		}
	}
	addresses, wildcard := cfg.BindAddresses()
	if wildcard.IsValid() {
		addresses = append(addresses, wildcard)
	} else {
		addresses = append(addresses, loopback)
	}
	for _, address := range addresses {
		check("--api-port", address, *cfg.APIPort)
	}
	check("--kubelet-port", loopback, *cfg.KubeletPort)
	return errors.Join(errs...)
}
