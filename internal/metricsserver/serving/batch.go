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
	// batchDelay is the delay of a write that happens to end with a full record.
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

	mu    sync.Mutex    // guards the fields below, and orders writes
	held  *bufio.Writer // nil while nothing is buffered; retained after a failure, to repeat the error
	timer *time.Timer
}

func (c *batchConn) Write(record []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	full := len(record) >= fullRecord
	if c.held == nil {
		if !full {
			return c.Conn.Write(record)
		}
		c.held = batches.Get().(*bufio.Writer)
		c.held.Reset(c.Conn)
		c.timer = time.AfterFunc(batchDelay, c.flushLate)
	}
	n, err := c.held.Write(record)
	if err != nil || full {
		return n, err
	}
	return n, c.flushLocked()
}

func (c *batchConn) flushLate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held != nil && c.flushLocked() != nil {
		_ = c.Close() // the Write reported success, and there may be no later one to return the error
	}
}

func (c *batchConn) flushLocked() error {
	c.timer.Stop()
	if err := c.held.Flush(); err != nil {
		return err
	}
	c.held.Reset(nil)
	batches.Put(c.held)
	c.held = nil
	return nil
}
