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

// heartbeatTimeout bounds how long a request waits for the kubelet to send a heartbeat that it has
// skipped; see [Heartbeats]. A webhook that reads the Node while it admits the heartbeat waits for the
// whole timeout.
const heartbeatTimeout = 3 * time.Second

// Heartbeats tracks the readers of the node's Lease and of the Node. A heartbeat is an update of these
// objects that only shows that the kubelet is alive. A heartbeat of the Node syncs the store. No
// component of this process depends on heartbeats, because the API dies with the kubelet. So the kubelet
// skips heartbeats until another client reads or watches the object.
type Heartbeats struct {
	// Lease tracks the readers of the node's Lease.
	Lease *notify.Readers
	// Node tracks the readers of the Node, whose conditions have heartbeat times.
	Node *notify.Readers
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
