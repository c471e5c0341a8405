package nodeclient

import (
	"bufio"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"

	"github.com/klauspost/compress/gzip"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const (
	maxHeaderBytes = 64 << 10
	maxErrorBytes  = 512
)

var (
	errNoResponse     = errors.New("no response")
	errTooLarge       = failure(v1alpha1.BodyTooLarge, "the response is too large")
	errHeaderTooLarge = fixedLimit("the response's header is larger than %d KiB", maxHeaderBytes>>10)
)

// A conn is an HTTP/1.1 connection to a kubelet. Unlike http.Transport's connections, it has no
// goroutines or buffers while idle, which is nearly always. That halves its memory in BenchmarkIdleConnection.
type conn struct {
	stream  io.ReadWriter // TLS over socket, or socket itself
	socket  *socket
	address string
	trust   v1alpha1.Trust
	roots   *x509.CertPool // the CAs that it was verified against
	// certificateRequested is set if the kubelet has requested a client certificate, and there is one.
	certificateRequested bool
}

// close skips TLS's closing alert, whose write could block.
func (c *conn) close() { c.socket.Close() }

func (k *kubelet) disconnect() {
	if k.conn != nil {
		k.conn.close()
		k.conn = nil
	}
}

// connectTo connects to one address. untried counts the remaining addresses, including this one. connectTo
// uses only a share of the remaining time, so that an address that drops packets leaves time for the others.
func (c *Client) connectTo(ctx context.Context, t *store.Target, address string, untried int) (*conn, error) {
	ctx, cancel := withShare(ctx, min(untried, 3))
	defer cancel()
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
type buffers struct{ conns, sockets, reports, inflaters sync.Pool }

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

// An inflater decompresses one response at a time.
type inflater struct {
	compressed bufio.Reader
	gzip.Reader
}

func (i *inflater) reset(body io.Reader) error {
	i.compressed.Reset(body)
	return i.Reset(&i.compressed)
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
		// Reading one byte more than the limit shows whether the limit is exceeded.
		p = p[:l.left+1]
	}
	n, err := l.reader.Read(p)
	l.left -= int64(n)
	if l.left < 0 {
		return n, l.err
	}
	return n, err
}
