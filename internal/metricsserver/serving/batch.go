package serving

import (
	"bufio"
	"net"
	"sync"
	"time"
)

const (
	// fullRecord is the maximum payload of a TLS record (RFC 8446, 5.1).
	fullRecord = 16 << 10
	// batchBytes is the maximum that is buffered.
	batchBytes = 9 * fullRecord
	// batchDelay is the longest that a record stays in the buffer. It matters for a write that happens to end
	// with a full record.
	batchDelay = 2 * time.Millisecond
)

var batches = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, batchBytes) }}

// A batchListener accepts batchConns.
type batchListener struct{ net.Listener }

func (l batchListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &batchConn{Conn: conn}, nil
}

// A batchConn coalesces the TLS records of one large write. crypto/tls makes a system call for
// each, which adds a seventh to the cost of listing all pods.
//
// A full record is buffered, since more will probably follow. A shorter one, such as the closing
// alert, flushes the buffer.
type batchConn struct {
	net.Conn

	mu sync.Mutex // guards the fields below, and orders writes
	// buffer is nil while nothing is buffered. It is retained after a failure, so that later writes return the
	// same error.
	buffer *bufio.Writer
	timer  *time.Timer
}

func (c *batchConn) Write(record []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	full := len(record) >= fullRecord
	if c.buffer == nil {
		if !full {
			return c.Conn.Write(record)
		}
		c.buffer = batches.Get().(*bufio.Writer)
		c.buffer.Reset(c.Conn)
		c.timer = time.AfterFunc(batchDelay, c.flushLate)
	}
	n, err := c.buffer.Write(record)
	if err != nil || full {
		return n, err
	}
	return n, c.flushLocked()
}

func (c *batchConn) flushLate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.buffer == nil {
		return
	}
	if err := c.flushLocked(); err != nil {
		_ = c.Close() // Write has reported success, and there may be no later Write to return the error.
	}
}

func (c *batchConn) flushLocked() error {
	c.timer.Stop()
	if err := c.buffer.Flush(); err != nil {
		return err
	}
	c.buffer.Reset(nil)
	batches.Put(c.buffer)
	c.buffer = nil
	return nil
}
