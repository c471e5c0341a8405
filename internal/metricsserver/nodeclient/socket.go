package nodeclient

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
)

// A socketBuffer fits the response of a node with about fifty pods.
type socketBuffer [64 << 10]byte

// A socket reads all available data at once. A kubelet sends its response in a dozen small TLS
// records, and crypto/tls would make a system call, and cause an ACK, for each.
//
// It holds a buffer only while there is unread data, not while it waits for a kubelet.
type socket struct {
	net.Conn
	raw     syscall.RawConn // nil if Conn is not plain TCP; it is then read directly
	buffers *sync.Pool

	buffer *socketBuffer
	unread []byte // the unread part of buffer
}

func newSocket(conn net.Conn, buffers *sync.Pool) *socket {
	s := &socket{Conn: conn, buffers: buffers}
	if tcp, ok := conn.(*net.TCPConn); ok {
		s.raw, _ = tcp.SyscallConn() // fails only for a TCPConn that was not dialed
	}
	return s
}

func (s *socket) Read(p []byte) (int, error) {
	if s.raw == nil {
		return s.Conn.Read(p)
	}
	if len(s.unread) == 0 {
		if err := s.fill(); err != nil {
			return 0, err
		}
	}
	n := copy(p, s.unread)
	s.setUnread(s.unread[n:])
	return n, nil
}

// fill waits until there is something to read.
func (s *socket) fill() error {
	var readErr error
	err := s.raw.Read(func(fd uintptr) (done bool) {
		s.buffer = borrow[socketBuffer](s.buffers)
		var n int
		for readErr = syscall.EINTR; errors.Is(readErr, syscall.EINTR); {
			n, readErr = syscall.Read(int(fd), s.buffer[:])
		}
		s.setUnread(s.buffer[:max(n, 0)])
		return !errors.Is(readErr, syscall.EAGAIN)
	})
	switch {
	case err != nil:
		return err
	case readErr != nil:
		return &net.OpError{Op: "read", Net: "tcp", Source: s.LocalAddr(), Addr: s.RemoteAddr(), Err: os.NewSyscallError("read", readErr)}
	case len(s.unread) == 0:
		return io.EOF
	}
	return nil
}

// setUnread records the unread bytes, and releases the buffer if there are none.
func (s *socket) setUnread(unread []byte) {
	s.unread = unread
	if len(unread) == 0 {
		s.buffers.Put(s.buffer)
		s.buffer = nil
		s.unread = nil
	}
}

// A recordConn never reads across a TLS record boundary. crypto/tls retains its buffer for the life
// of the connection, and grows it to about three records if it can read beyond one.
type recordConn struct {
	net.Conn
	header [5]byte // type, version and length (RFC 8446, 5.1)
	filled int     // the bytes of header that have been read
	left   int     // the bytes of the payload that remain to be read
}

func (c *recordConn) Read(p []byte) (int, error) {
	if c.left > 0 {
		n, err := c.Conn.Read(p[:min(len(p), c.left)])
		c.left -= n
		return n, err
	}
	n, err := c.Conn.Read(p[:min(len(p), len(c.header)-c.filled)])
	c.filled += copy(c.header[c.filled:], p[:n])
	if c.filled == len(c.header) {
		c.filled = 0
		c.left = int(binary.BigEndian.Uint16(c.header[3:]))
	}
	return n, err
}
