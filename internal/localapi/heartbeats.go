package localapi

import (
	"context"
	"net"
	"net/http"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"
	genericapiserver "k8s.io/apiserver/pkg/server"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// heartbeatTimeout bounds the wait for a skipped heartbeat. A webhook that reads the Node while it
// admits the heartbeat waits that long.
const heartbeatTimeout = 3 * time.Second

// Heartbeats are the readers of the two objects that the kubelet updates only to show that it is alive.
// Each update syncs the store several times, and no component of this process depends on one, because
// the API dies with the kubelet. So the kubelet skips them until another client reads or watches.
type Heartbeats struct {
	Lease *notify.Readers // of the node's Lease
	Node  *notify.Readers // of the Node, whose conditions have heartbeat times
}

// Heartbeats returns the readers of the kubelet's heartbeats.
func (s *Server) Heartbeats() Heartbeats { return s.heartbeats }

// readersOf returns the Readers of the heartbeat that a request may show, or nil.
func (h Heartbeats) readersOf(info *request.RequestInfo, node string) *notify.Readers {
	reads := info.Verb == "get" || info.Verb == "list" || info.Verb == "watch"
	includesNode := info.Name == "" || info.Name == node
	if !reads || !includesNode {
		return nil
	}

	isNodes := info.APIGroup == corev1.GroupName && info.Resource == "nodes"
	isLeases := info.APIGroup == coordinationv1.GroupName && info.Resource == "leases"
	includesNodeLeases := info.Namespace == "" || info.Namespace == corev1.NamespaceNodeLease
	switch {
	case isNodes && info.Subresource != "proxy":
		return h.Node
	case isLeases && includesNodeLeases:
		return h.Lease
	default:
		return nil
	}
}

// awaitHeartbeats makes the authorized requests of other processes wait for skipped heartbeats.
func (s *Server) awaitHeartbeats(cfg *genericapiserver.Config) {
	buildChain := cfg.BuildHandlerChainFunc
	cfg.BuildHandlerChainFunc = func(next http.Handler, cfg *genericapiserver.Config) http.Handler {
		handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if info, ok := request.RequestInfoFrom(r.Context()); ok {
				readers := s.heartbeats.readersOf(info, s.cfg.NodeName)
				if readers != nil && !s.isOwnRequest(r) {
					stop := readers.Watch(r.Context())
					defer stop()
				}
			}
			next.ServeHTTP(w, r)
		})
		return buildChain(handler, cfg)
	}
}

// isOwnRequest reports whether a request comes from a component of this process.
func (s *Server) isOwnRequest(r *http.Request) bool {
	if requester, ok := request.UserFrom(r.Context()); ok {
		_, isController := requester.(componentUser)
		if isController || requester.GetName() == user.APIServerUser {
			return true
		}
	}
	return s.dialed.carries(r)
}

// dial connects one of the clients that this Server configured.
func (s *Server) dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: dialTimeout, KeepAlive: dialTimeout}
	conn, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	// The key is the server's view of the connection.
	key := endpoints{local: conn.RemoteAddr().String(), remote: conn.LocalAddr().String()}
	return s.dialed.add(conn, key), nil
}
