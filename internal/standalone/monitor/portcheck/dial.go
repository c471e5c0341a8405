package portcheck

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"
)

// Refuses reports whether a connection to an address is refused. Any other outcome, such as a timeout,
// does not show that the port is closed.
func Refuses(ctx context.Context, address netip.AddrPort) bool {
	return errors.Is(connect(ctx, address), unix.ECONNREFUSED)
}

// Accepts reports whether a program listens at an address.
func Accepts(ctx context.Context, address netip.AddrPort) bool { return connect(ctx, address) == nil }

// connect delays the last packet of the handshake and then resets the connection, so that on Linux the
// application never accepts it.
func connect(ctx context.Context, address netip.AddrPort) error {
	dialer := net.Dialer{KeepAlive: -1, Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) {
			// Without these options, the application sees one empty connection.
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_QUICKACK, 0)
			_ = unix.SetsockoptLinger(int(fd), unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
		})
	}}
	conn, err := dialer.DialContext(ctx, "tcp", address.String())
	if err != nil {
		return err
	}
	_ = conn.Close() // the connection has served its purpose
	return nil
}
