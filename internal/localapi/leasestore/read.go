package leasestore

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A reader has the methods of a KV that upstream's storage calls. Its writes go to a [writer].
type reader struct {
	clientv3.KV
	store *Store
}

func (r reader) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	resp, err := r.store.read(ctx, clientv3.OpGet(key, opts...))
	return (*clientv3.GetResponse)(resp), err
}

func (r reader) GetStream(ctx context.Context, key string, opts ...clientv3.OpOption) (clientv3.GetStreamChan, error) {
	resp, err := r.store.read(ctx, clientv3.OpGet(key, opts...))
	if err != nil {
		return nil, err
	}
	stream := make(chan clientv3.RangeStreamResponse, 1)
	stream <- clientv3.RangeStreamResponse{RangeResponse: resp}
	close(stream)
	return stream, nil
}

func (s *Store) read(ctx context.Context, op clientv3.Op) (*etcdserverpb.RangeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.loadLocked(ctx); err != nil {
		return nil, err
	}
	revision := cmp.Or(op.Rev(), s.revision)
	switch {
	case revision > s.revision:
		return nil, rpctypes.ErrFutureRev
	case revision < s.oldest:
		return nil, rpctypes.ErrCompacted
	}

	found := map[string]*mvccpb.KeyValue{}
	for key, e := range s.entries {
		if selects(op, e.kv.Key) {
			found[key] = e.kv
		}
	}
	for _, event := range slices.Backward(s.changesLocked(op, revision)) {
		found[string(event.Kv.Key)] = event.PrevKv
	}

	resp := &etcdserverpb.RangeResponse{Header: &etcdserverpb.ResponseHeader{Revision: s.revision}}
	for _, key := range slices.Sorted(maps.Keys(found)) {
		if found[key] != nil {
			resp.Kvs = append(resp.Kvs, found[key])
		}
	}
	resp.Count = int64(len(resp.Kvs))
	if limit := op.Limit(); limit > 0 && resp.Count > limit {
		resp.Kvs = resp.Kvs[:limit]
		resp.More = true
	}
	return resp, nil
}

// changesLocked returns the changes of op's keys after a revision.
func (s *Store) changesLocked(op clientv3.Op, after int64) []*clientv3.Event {
	var events []*clientv3.Event
	for _, event := range s.history {
		if event.Kv.ModRevision > after && selects(op, event.Kv.Key) {
			events = append(events, event)
		}
	}
	return events
}

func selects(op clientv3.Op, key []byte) bool {
	if len(op.RangeBytes()) == 0 {
		return bytes.Equal(key, op.KeyBytes())
	}
	return bytes.Compare(key, op.KeyBytes()) >= 0 && bytes.Compare(key, op.RangeBytes()) < 0
}
