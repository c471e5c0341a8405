package apiclient

import (
	"context"
	"errors"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/client-go/rest"
)

const (
	// A busy connection is read when it holds batchBytes, or after batchDelay.
	batchBytes = 256 << 10
	batchDelay = 250 * time.Millisecond
	// dialTimeout is client-go's, and so is its period for TCP keepalives.
	dialTimeout = 30 * time.Second
)

// NewBatching returns a Client for watches, which delays events by up to a quarter of a second to
// receive them in batches. Waking the process for an event costs several times more than decoding it.
func NewBatching(config *rest.Config) (Client, error) {
	config = rest.CopyConfig(config)
	dial := config.Dial
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout, KeepAlive: dialTimeout}).DialContext
	}
	config.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if tcp, ok := conn.(*net.TCPConn); ok {
			return &batchConn{Conn: tcp, tcp: tcp}, err
		}
		return conn, err
	}
	return New(config)
}

// A batchConn has the kernel hold back small amounts of data (SO_RCVLOWAT). Unlike a sleep between
// reads, that does not limit throughput. An idle connection has no timer, and delivers its next
// byte at once. The read deadline is not available to callers.
type batchConn struct {
	net.Conn
	tcp  *net.TCPConn
	busy bool // data has arrived in the last batchDelay
}

func (c *batchConn) Read(p []byte) (int, error) {
	if c.busy {
		if err := c.SetReadDeadline(time.Now().Add(batchDelay)); err != nil {
			return 0, err
		}
		if n, err := c.Conn.Read(p); !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		if err := errors.Join(c.setLowWater(1), c.SetReadDeadline(time.Time{})); err != nil {
			return 0, err
		}
	}
	n, err := c.Conn.Read(p)
	c.busy = err == nil && c.setLowWater(batchBytes) == nil // batching is optional
	return n, err
}

func (c *batchConn) setLowWater(bytes int) error {
	raw, err := c.tcp.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) { failed = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVLOWAT, bytes) })
	return errors.Join(err, failed)
}
