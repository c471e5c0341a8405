package holdfastcmd

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"time"

	"github.com/holdfast-dev/holdfast/internal/network/serviceproxy"
)

// A browser cannot authenticate the dashboard, and it is not one of the node's processes, so a Service on the
// dashboard's port would get its requests, with the token. The command therefore verifies the port before it prints
// the address. A Service that comes later yields to the listener.

const (
	// portAttempts is how many ports are tried if the user has chosen none.
	portAttempts = 100
	// firstUnprivilegedPort begins the range from which ports are picked after the kernel's own choice.
	firstUnprivilegedPort = 1024
	// selfConnectTimeout bounds a connection to the listener, which a Service may swallow.
	selfConnectTimeout = time.Second
)

var errPortPublished = errors.New("a Service or a container has published that port")

// listenForBrowser listens on a port of 127.0.0.1 whose connections reach the listener. Port 0 stands for any.
func listenForBrowser(ctx context.Context, port uint16) (net.Listener, error) {
	listener, err := listenUnpublished(ctx, port)
	for attempt := 1; err != nil && port == 0 && attempt < portAttempts; attempt++ {
		// The kernel prefers a few thousand ports, and one Service can have all of them.
		listener, err = listenUnpublished(ctx, uint16(firstUnprivilegedPort+rand.N(1<<16-firstUnprivilegedPort)))
	}
	return listener, err
}

func listenUnpublished(ctx context.Context, port uint16) (net.Listener, error) {
	address := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port)
	listener, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(address))
	if err != nil {
		return nil, err
	}

	// Only root can read the rules. Root's own connections bypass a limited user's Service, but those of others do not.
	published, _ := serviceproxy.LoopbackPorts(ctx)
	if published[listener.Addr().(*net.TCPAddr).AddrPort().Port()] || !reachesItself(ctx, listener) {
		return nil, errors.Join(fmt.Errorf("listen on %s: %w", listener.Addr(), errPortPublished), listener.Close())
	}
	return listener, nil
}

// reachesItself reports whether a connection to a listener's address arrives at the listener.
func reachesItself(ctx context.Context, listener *net.TCPListener) bool {
	client, err := (&net.Dialer{Timeout: selfConnectTimeout}).DialContext(ctx, "tcp", listener.Addr().String())
	if err != nil {
		return false
	}
	defer client.Close()

	if listener.SetDeadline(time.Now().Add(selfConnectTimeout)) != nil {
		return false
	}
	for {
		server, err := listener.Accept()
		if err != nil {
			return false
		}
		isClient := server.RemoteAddr().String() == client.LocalAddr().String()
		_ = server.Close() // A browser that has connected this early tries again.
		if isClient {
			return listener.SetDeadline(time.Time{}) == nil
		}
	}
}
