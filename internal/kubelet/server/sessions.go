package server

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/fairshare"
)

// A party is a group of requests that share the limit of one client. A request that is not authorized belongs to its
// source address, because its sender can put any namespace in the path. An authorized request usually comes from the
// API server on behalf of a user, so it belongs to the namespace of its pod. The authorized requests that address no
// pod, such as those for metrics, are the zero party.
type party struct {
	source    netip.Addr
	namespace string
}

func bySource(r *http.Request) party { return party{source: fairshare.Source(r.RemoteAddr)} }

// byNamespace needs a request that a route has matched.
func byNamespace(r *http.Request) party { return party{namespace: r.PathValue("namespace")} }

// sessions counts the requests in flight, including those that hijacked their connection.
type sessions struct {
	idle  chan struct{} // closed after close is called and the last request ends
	slots *fairshare.Pool[party]

	mu       sync.Mutex // guards the fields below
	inFlight int
	closed   bool
}

func newSessions() *sessions {
	return &sessions{idle: make(chan struct{}), slots: fairshare.New[party](maxRequests)}
}

// count returns the routes with handlers that occupy a slot of the request's party.
func (s *sessions) count(partyOf func(*http.Request) party, routes []route) []route {
	var counted []route
	for _, inner := range routes {
		counted = append(counted, route{inner.pattern, inner.methods, func(w http.ResponseWriter, r *http.Request) {
			s.run(w, partyOf(r), func() { inner.handler(w, r) })
		}})
	}
	return counted
}

// run calls serve in a slot of the party. If the party gets no slot, or close was called, run responds with an error.
func (s *sessions) run(w http.ResponseWriter, p party, serve func()) {
	if reason := s.enter(p); reason != "" {
		w.Header().Set("Retry-After", "1")
		http.Error(w, reason, http.StatusServiceUnavailable)
		return
	}
	defer s.leave(p)
	serve()
}

// enter admits a request, or returns the reason for rejecting it.
func (s *sessions) enter(p party) (reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return "the kubelet is stopping"
	}
	if !s.slots.Acquire(p) {
		return "too many concurrent requests: try again later"
	}
	s.inFlight++
	return ""
}

func (s *sessions) leave(p party) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slots.Release(p)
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
	slots *fairshare.Pool[netip.Addr]

	mu   sync.Mutex // guards open
	open map[*conn]struct{}
}

func newConns() *conns {
	return &conns{slots: fairshare.New[netip.Addr](maxConnections), open: map[*conn]struct{}{}}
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

// add tracks a connection, or returns nil if its source address gets no slot.
func (c *conns) add(raw net.Conn) *conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	source := fairshare.Source(raw.RemoteAddr().String())
	if !c.slots.Acquire(source) {
		return nil
	}
	added := &conn{Conn: raw, tracker: c, source: source}
	c.open[added] = struct{}{}
	return added
}

// remove stops tracking a connection. It may be called more than once for the same connection.
func (c *conns) remove(closed *conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.open[closed]; ok {
		delete(c.open, closed)
		c.slots.Release(closed.source)
	}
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
	source     netip.Addr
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
	c.tracker.remove(c)
	return c.Conn.Close()
}
