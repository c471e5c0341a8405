package localapi

import (
	"net"
	"net/http"
	"slices"
	"sync"
)

// clientConns tracks the open connections of clients, so that they can be recognized and closed. It is safe
// for concurrent use.
type clientConns struct {
	mu   sync.Mutex
	open map[endpoints]*clientConn
}

// endpoints identify a connection.
type endpoints struct{ local, remote string }

type clientConn struct {
	net.Conn

	owner *clientConns
	key   endpoints
	// accounts are the accounts of "holdfast kubeconfig" that have used the connection. They are guarded
	// by owner.mu.
	accounts []string
}

func newClientConns() *clientConns { return &clientConns{open: map[endpoints]*clientConn{}} }

// track returns a listener whose connections are in the set until they are closed.
func (c *clientConns) track(l net.Listener) net.Listener { return trackedListener{l, c} }

// add returns a connection that is in the set until it is closed.
func (c *clientConns) add(raw net.Conn, key endpoints) net.Conn {
	conn := &clientConn{Conn: raw, owner: c, key: key}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open[key] = conn
	return conn
}

// endpointsOf identifies the connection of a request.
func endpointsOf(r *http.Request) endpoints {
	local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if !ok {
		return endpoints{}
	}
	return endpoints{local.String(), r.RemoteAddr}
}

// carries reports whether a request arrived over one of the connections.
func (c *clientConns) carries(r *http.Request) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.open[endpointsOf(r)] != nil
}

// addAccount records that an account uses the connection of a request.
func (c *clientConns) addAccount(r *http.Request, account string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	conn := c.open[endpointsOf(r)]
	if conn != nil && !slices.Contains(conn.accounts, account) {
		conn.accounts = append(conn.accounts, account)
	}
}

func (c *clientConns) closeAll() {
	c.closeFunc(func(*clientConn) bool { return true })
}

// closeAccount closes the connections that an account has used.
func (c *clientConns) closeAccount(account string) {
	c.closeFunc(func(conn *clientConn) bool { return slices.Contains(conn.accounts, account) })
}

func (c *clientConns) closeFunc(selects func(*clientConn) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, conn := range c.open {
		if selects(conn) {
			delete(c.open, key)
			_ = conn.Conn.Close() // its server sees the end, and may close it again
		}
	}
}

func (conn *clientConn) Close() error {
	conn.owner.mu.Lock()
	if conn.owner.open[conn.key] == conn {
		delete(conn.owner.open, conn.key)
	}
	conn.owner.mu.Unlock()
	return conn.Conn.Close()
}

type trackedListener struct {
	net.Listener

	conns *clientConns
}

func (l trackedListener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.conns.add(raw, endpoints{raw.LocalAddr().String(), raw.RemoteAddr().String()}), nil
}
