package nodeclient

import (
	"bufio"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const (
	maxHeaderBytes = 64 << 10
	maxErrorBytes  = 512
	maxAddresses   = 16 // the kubelet controls the list
)

var (
	errNoResponse     = errors.New("no response")
	errTooLarge       = failure(v1alpha1.BodyTooLarge, "the response is too large")
	errHeaderTooLarge = fixedLimit("the response's header is larger than %d KiB", maxHeaderBytes>>10)
)

// A conn is an HTTP/1.1 connection to a kubelet. Unlike http.Transport's connections, it has no
// goroutines or buffers while idle, which is nearly always.
type conn struct {
	stream  io.ReadWriter // TLS over socket, or socket itself
	socket  *socket
	address string
	trust   v1alpha1.Trust
	roots   *x509.CertPool // the CAs that it was verified against
}

// close skips TLS's closing alert, whose write could block.
func (c *conn) close() { c.socket.Close() }

func (k *kubelet) disconnect() {
	if k.conn != nil {
		k.conn.close()
		k.conn = nil
	}
}

// addresses returns the host:port pairs of a node in the order of preference.
func (cfg *Config) addresses(t *store.Target) []string {
	port := strconv.Itoa(cfg.Port)
	if cfg.UseNodeStatusPort && t.Port != 0 {
		port = strconv.Itoa(t.Port)
	}
	var list []string
	add := func(host string) {
		if address := net.JoinHostPort(host, port); host != "" && !slices.Contains(list, address) {
			list = append(list, address)
		}
	}
	for _, kind := range cfg.AddressTypes {
		for _, a := range t.Addresses {
			if a.Type == kind && len(list) < maxAddresses {
				add(a.Address)
			}
		}
	}
	if t.Name == cfg.LocalNode {
		add("127.0.0.1")
	}
	return list
}

// connect tries the node's addresses in order and moves the one that works to the front. If all
// fail, it returns the failure of the attempt that got furthest.
func (c *Client) connect(ctx context.Context, k *kubelet) error {
	var furthest *v1alpha1.Failure
	for i, address := range k.addresses {
		conn, err := c.connectTo(ctx, k.target, address, len(k.addresses)-i)
		if err == nil {
			copy(k.addresses[1:], k.addresses[:i])
			k.addresses[0], k.conn = address, conn
			return nil
		}
		if f := explain(address, err); furthest == nil || progress(f.Reason) > progress(furthest.Reason) {
			furthest = f
		}
	}
	if furthest == nil {
		return failure(v1alpha1.NoAddress, "the node has no address of the types %v", c.cfg.AddressTypes)
	}
	return furthest
}

// connectTo uses only a share of the remaining time, so that an address that drops packets leaves
// time for the others.
func (c *Client) connectTo(ctx context.Context, t *store.Target, address string, untried int) (*conn, error) {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/time.Duration(min(untried, 3)))
		defer cancel()
	}
	dialed, err := c.dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	socket := newSocket(dialed, &c.buffers.sockets)
	conn := &conn{stream: socket, socket: socket, address: address, trust: v1alpha1.Insecure}
	if c.cfg.PlainHTTP {
		return conn, nil
	}
	if err := c.verifier.handshake(ctx, conn, t); err != nil {
		conn.close()
		return nil, err
	}
	return conn, nil
}

// A bufferedConn wraps a conn for the duration of one request.
type bufferedConn struct {
	limit  limitedReader
	reader bufio.Reader
	writer bufio.Writer
}

// buffers pools the memory of requests in flight.
type buffers struct{ conns, sockets, reports sync.Pool }

func borrow[T any](pool *sync.Pool) *T {
	if v, ok := pool.Get().(*T); ok {
		return v
	}
	return new(T)
}

func (b *buffers) forConn(c *conn) *bufferedConn {
	buffered := borrow[bufferedConn](&b.conns)
	buffered.limit = limitedReader{c.stream, maxHeaderBytes, errHeaderTooLarge}
	buffered.reader.Reset(&buffered.limit)
	buffered.writer.Reset(c.stream)
	return buffered
}

// release returns the buffers to the pool and reports how many unread bytes were discarded.
func (b *buffers) release(c *bufferedConn) (unread int) {
	unread = c.reader.Buffered()
	c.limit.reader = nil
	c.writer.Reset(nil)
	b.conns.Put(c)
	return unread
}

// connKey is the context key of a request's *bufferedConn. The context is the only thing
// that client-go's wrappers for credentials pass through.
type connKey struct{}

// connTransport sends a request on the connection in its context.
type connTransport struct{}

func (connTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	c := request.Context().Value(connKey{}).(*bufferedConn)
	if err := request.Write(&c.writer); err != nil {
		return nil, fmt.Errorf("%w: %w", errNoResponse, err)
	}
	if err := c.writer.Flush(); err != nil {
		return nil, fmt.Errorf("%w: %w", errNoResponse, err)
	}
	if _, err := c.reader.Peek(1); err != nil {
		return nil, fmt.Errorf("%w: %w", errNoResponse, err)
	}
	return http.ReadResponse(&c.reader, request)
}

// A limitedReader is like io.LimitedReader, but returns an error instead of EOF at the limit.
type limitedReader struct {
	reader io.Reader
	left   int64
	err    error // returned beyond the limit
}

func (l *limitedReader) Read(p []byte) (int, error) {
	if l.left < 0 {
		return 0, l.err
	}
	if int64(len(p)) > l.left {
		p = p[:l.left+1]
	}
	n, err := l.reader.Read(p)
	if l.left -= int64(n); l.left < 0 {
		return n, l.err
	}
	return n, err
}
