package leasestore

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
)

// A watcher serves watches from the history. One that falls behind it ends as after a compaction, so a slow
// client delays no write.
type watcher struct{ store *Store }

func (w watcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	responses := make(chan clientv3.WatchResponse)
	go func() {
		defer close(responses)
		w.store.watch(ctx, clientv3.OpGet(key, opts...), responses)
	}()
	return responses
}

func (w watcher) RequestProgress(context.Context) error {
	w.store.mu.Lock()
	defer w.store.mu.Unlock()
	close(w.store.progress)
	w.store.progress = make(chan struct{})
	return nil
}

func (watcher) Close() error { return nil }

func (s *Store) watch(ctx context.Context, op clientv3.Op, responses chan<- clientv3.WatchResponse) {
	var tick <-chan time.Time
	if op.IsProgressNotify() {
		tick = time.Tick(v3rpc.GetProgressReportInterval())
	}

	sent := op.Rev() - 1
	for progressDue := false; ; {
		s.mu.Lock()
		resp := s.responseLocked(ctx, op, sent)
		changed, progress := s.changed, s.progress
		s.mu.Unlock()

		if !resp.IsProgressNotify() || (progressDue && resp.Header.Revision >= sent) {
			select {
			case responses <- resp:
			case <-ctx.Done():
				return
			}
		}
		if resp.Canceled {
			return
		}
		sent = max(sent, resp.Header.Revision)

		select {
		case <-changed:
			progressDue = false
		case <-progress:
			progressDue = op.IsProgressNotify()
		case <-tick:
			progressDue = true
		case <-ctx.Done():
			return
		}
	}
}

// responseLocked returns what a watch has missed after a revision.
func (s *Store) responseLocked(ctx context.Context, op clientv3.Op, after int64) clientv3.WatchResponse {
	if err := s.loadLocked(ctx); err != nil {
		return clientv3.WatchResponse{Canceled: true, CancelReason: err.Error()}
	}
	if after < s.oldest {
		return clientv3.WatchResponse{Canceled: true, CompactRevision: s.oldest}
	}
	return clientv3.WatchResponse{Header: &etcdserverpb.ResponseHeader{Revision: s.revision}, Events: s.changesLocked(op, after)}
}
