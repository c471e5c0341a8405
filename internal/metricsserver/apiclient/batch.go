package apiclient

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/client-go/rest"
)

const (
	// A busy connection is read when batchBytes have arrived, or after batchDelay.
	batchBytes = 256 << 10
	batchDelay = 250 * time.Millisecond
	// settleDelay is how long a batchBody waits while HTTP/2 distributes a batch to its streams.
	settleDelay = 50 * time.Millisecond
	readAhead   = 64 << 10
	// dialTimeout equals client-go's dial timeout, and also client-go's period for TCP keepalives.
	dialTimeout = 30 * time.Second
)

// NewBatching returns a Client for watches, which delays events by up to 0.3 s to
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
			return batchConn{tcp, bufio.NewReaderSize(&lowWaterReader{conn: tcp}, readAhead)}, err
		}
		return conn, err
	}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return batchTransport{next} })
	return New(config)
}

// A batchTransport returns batchBodies for HTTP/2, whose flow control window buffers megabytes.
type batchTransport struct{ next http.RoundTripper }

func (t batchTransport) WrappedRoundTripper() http.RoundTripper { return t.next }

func (t batchTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := t.next.RoundTrip(request)
	if err == nil && response.ProtoMajor == 2 {
		response.Body = &batchBody{ReadCloser: response.Body, done: request.Context().Done()}
	}
	return response, err
}

// A batchBody lets the rest of a batch arrive after its first frame. Otherwise each frame would wake
// the reader, and each read would send a window update.
type batchBody struct {
	io.ReadCloser
	done    <-chan struct{}
	drained bool // the last read did not fill its buffer
}

func (b *batchBody) Read(p []byte) (int, error) {
	if b.drained {
		select {
		case <-time.After(settleDelay):
		case <-b.done:
		}
	}
	n, err := b.ReadCloser.Read(p)
	b.drained = n < len(p)
	return n, err
}

// A batchConn reads a batch with few system calls. crypto/tls would make a system call for each record.
type batchConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c batchConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

// A lowWaterReader makes the kernel delay small amounts of data (SO_RCVLOWAT). Unlike a sleep between
// reads, this does not limit throughput. An idle connection has no timer, and delivers its next
// byte at once. It owns the connection's read deadline.
type lowWaterReader struct {
	conn *net.TCPConn
	busy bool // data has arrived in the last batchDelay
}

func (r *lowWaterReader) Read(p []byte) (int, error) {
	if r.busy {
		if err := r.conn.SetReadDeadline(time.Now().Add(batchDelay)); err != nil {
			return 0, err
		}
		if n, err := r.conn.Read(p); !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		if err := r.setLowWater(1); err != nil {
			return 0, err
		}
		if err := r.conn.SetReadDeadline(time.Time{}); err != nil {
			return 0, err
		}
	}

	n, err := r.conn.Read(p)
	if err != nil {
		r.busy = false
		return n, err
	}
	batchErr := r.setLowWater(batchBytes)
	r.busy = batchErr == nil // Batching is optional, so its failure is not returned.
	return n, nil
}

func (r *lowWaterReader) setLowWater(bytes int) error {
	raw, err := r.conn.SyscallConn()
	if err != nil {
		return err
	}
	var optionErr error
	err = raw.Control(func(fd uintptr) { optionErr = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVLOWAT, bytes) })
	if err != nil {
		return err
	}
	return optionErr
}
