package server

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// sessions counts the requests in flight, including those that hijacked their connection.
type sessions struct {
	idle chan struct{} // closed after close is called and the last request ends

	mu       sync.Mutex // guards the fields below
	inFlight int
	closed   bool
}

// count passes requests to handler until close is called.
func (s *sessions) count(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if reason := s.enter(); reason != "" {
			w.Header().Set("Retry-After", "1")
			http.Error(w, reason, http.StatusServiceUnavailable)
			return
		}
		defer s.leave()
		handler.ServeHTTP(w, r)
	})
}

// enter admits a request, or returns the reason for rejecting it.
func (s *sessions) enter() (reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return "the kubelet is stopping"
	case s.inFlight >= maxRequests:
		return "too many concurrent requests: try again later"
	}
	s.inFlight++
	return ""
}

func (s *sessions) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inFlight--
	if s.closed && s.inFlight == 0 {
		close(s.idle)
	}
}

// close rejects all further requests. It must be called only once.
func (s *sessions) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	if s.inFlight == 0 {
		close(s.idle)
	}
}

// conns tracks open connections, so that hijacked and idle ones can be closed.
type conns struct {
	mu   sync.Mutex // guards open
	open map[*conn]struct{}
}

// listener adds accepted connections to its tracker, and closes those over the limit.
type listener struct {
	net.Listener
	tracker *conns
}

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	for {
		raw, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if c := l.tracker.add(raw); c != nil {
			return c, nil
		}
		_ = raw.Close() // never handed to the server
	}
}

// add tracks a connection, or returns nil if the limit is reached.
func (c *conns) add(raw net.Conn) *conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.open) >= maxConnections {
		return nil
	}
	added := &conn{Conn: raw, tracker: c}
	c.open[added] = struct{}{}
	return added
}

func (c *conns) closeAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for open := range c.open {
		_ = open.Conn.Close() // its handler sees the error
	}
}

// state is the http.Server's ConnState hook. It marks the connections that a handler has hijacked for a
// streaming session: exec, attach or port forwarding.
func (c *conns) state(raw net.Conn, state http.ConnState) {
	if state != http.StateHijacked {
		return
	}
	if secure, ok := raw.(*tls.Conn); ok {
		raw = secure.NetConn()
	}
	if tracked, ok := raw.(*conn); ok {
		tracked.touch()
		tracked.hijacked.Store(true)
	}
}

// closeIdle closes streaming sessions that have been idle for the given duration. It may notice a session
// up to a quarter of that duration late. A negative duration disables the timeout.
func (c *conns) closeIdle(ctx context.Context, idle time.Duration) {
	if idle < 0 {
		return
	}
	ticker := time.NewTicker(max(idle/4, time.Millisecond))
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			c.closeBefore(time.Now().Add(-idle))
		}
	}
}

// closeBefore closes the streaming sessions whose last activity was before cutoff.
func (c *conns) closeBefore(cutoff time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for open := range c.open {
		if open.hijacked.Load() && open.lastActive.Load() < cutoff.UnixNano() {
			_ = open.Conn.Close() // its handler sees the error
		}
	}
}

// A conn is a connection that records its last activity.
type conn struct {
	net.Conn
	tracker    *conns
	hijacked   atomic.Bool  // the connection carries a streaming session
	lastActive atomic.Int64 // Unix time in nanoseconds
}

func (c *conn) touch() { c.lastActive.Store(time.Now().UnixNano()) }

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.touch()
	}
	return n, err
}

// Write implements net.Conn.
func (c *conn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if n > 0 {
		c.touch()
	}
	return n, err
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.tracker.mu.Lock()
	delete(c.tracker.open, c)
	c.tracker.mu.Unlock()
	return c.Conn.Close()
}
