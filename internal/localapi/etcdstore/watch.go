package etcdstore

import (
	"context"
	"sync"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"go.etcd.io/etcd/server/v3/proxy/grpcproxy/adapter"
	"google.golang.org/grpc"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// newClient returns etcd's in-process client, with a queue for its watch requests.
//
// All watches of a client share one stream, and one goroutine both sends the requests and
// dispatches the responses. The server stops reading requests while 128 of its responses are
// unread. A network connection buffers the requests meanwhile, but etcd's in-process stream does
// not, so cancelling many watches at once would deadlock the stream and stall every watch.
func newClient(server *etcdserver.EtcdServer) *clientv3.Client {
	client := v3client.New(server)
	direct := adapter.WatchServerToWatchClient(v3rpc.NewWatchServer(server))
	client.Watcher = clientv3.NewWatchFromWatchClient(queuedWatchClient{direct}, client)
	return client
}

// queuedWatchClient opens queuedStreams.
type queuedWatchClient struct{ direct etcdserverpb.WatchClient }

func (c queuedWatchClient) Watch(ctx context.Context, opts ...grpc.CallOption) (etcdserverpb.Watch_WatchClient, error) {
	stream, err := c.direct.Watch(ctx, opts...)
	if err != nil {
		return nil, err
	}
	s := &queuedStream{Watch_WatchClient: stream, queued: notify.NewSignal()}
	go s.forward()
	return s, nil
}

// A queuedStream is a watch stream whose Send never blocks. The queue is bounded by the number of
// watches, each of which is created and cancelled once.
type queuedStream struct {
	etcdserverpb.Watch_WatchClient

	queued notify.Signal

	mu    sync.Mutex
	queue []*etcdserverpb.WatchRequest // guarded by mu
}

func (s *queuedStream) Send(request *etcdserverpb.WatchRequest) error {
	if err := s.Context().Err(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue = append(s.queue, request)
	s.queued.Notify()
	return nil
}

// forward sends the queued requests in order until the stream ends.
func (s *queuedStream) forward() {
	for {
		select {
		case <-s.queued:
		case <-s.Context().Done():
			return
		}
		s.mu.Lock()
		batch := s.queue
		s.queue = nil
		s.mu.Unlock()
		for _, request := range batch {
			if s.Watch_WatchClient.Send(request) != nil {
				return // the stream has ended, and Recv reports why
			}
		}
	}
}
