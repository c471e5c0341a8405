// Package leasestore keeps the renewals of Leases off the disk. In etcd, one Lease that is renewed every two
// seconds costs some 470 MiB of writes a day.
//
// A Store has all Leases in memory, and stands in for etcd's client below upstream's storage. It writes each
// change through to etcd, unless only renewTime has changed. A crash loses those renewals, and nothing else.
//
// Leases have revisions of their own. A write that etcd stores at revision R gets R*span+1, and the renewals
// after it count up from there. A new process begins at (R+1)*span, so it needs no write to serve reads, and no
// revision goes backwards or is used for two values.
//
// Each watch has one goroutine, which ends with its context. All methods are safe for concurrent use.
package leasestore

import (
	"context"
	"fmt"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
)

const (
	span = 10_000
	// maxRenewals is the number of renewals after which one is written, well before the span is used up.
	maxRenewals = span / 2
	// historyBytes bounds the changes from which a watch can resume: some ten minutes of a busy Lease.
	historyBytes = 256 << 10
)

// A Store serves the keys below a prefix, of which it must be the only writer.
type Store struct {
	etcd      *kubernetes.Client
	prefix    string
	isRenewal func(old, updated []byte) bool

	mu sync.Mutex // guards the fields below, and is held during a write to etcd
	// entries is nil until the first use.
	entries  map[string]entry
	revision int64
	// renewalsLeft is how many more revisions may be given out without a write to etcd.
	renewalsLeft int
	// history has the changes after the revision oldest, and size is that of their values.
	history []*clientv3.Event
	oldest  int64
	size    int
	// changed is closed and replaced after each change, and progress when watches are to report their revision.
	changed, progress chan struct{}
}

type entry struct {
	kv *mvccpb.KeyValue
	// stored is the key's revision in etcd.
	stored int64
	// renewed is set if kv is newer than etcd's value.
	renewed bool
	// uncertain is set after a write that failed, and so may have taken effect. The next write finds out.
	uncertain bool
}

// New returns a Store for the Leases below prefix. It reads them when they are first needed.
func New(etcd *kubernetes.Client, prefix string) *Store {
	return &Store{etcd: etcd, prefix: prefix, isRenewal: isRenewal, changed: make(chan struct{}), progress: make(chan struct{})}
}

// Client returns a client for upstream's storage. It ends with etcd's client.
func (s *Store) Client() *kubernetes.Client {
	client := &kubernetes.Client{Client: clientv3.NewCtxClient(s.etcd.Ctx())}
	client.Maintenance = s.etcd.Maintenance
	client.KV = reader{store: s}
	client.Watcher = watcher{s}
	client.Kubernetes = writer{Interface: client, store: s}
	return client
}

// Flush writes the renewals to etcd, so that a restart does not make their Leases look expired.
func (s *Store) Flush(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, e := range s.entries {
		if !e.renewed {
			continue
		}
		if _, err := s.persistLocked(ctx, key, e.kv.Value); err != nil {
			return fmt.Errorf("save the renewal of %s: %w", key, err)
		}
	}
	return nil
}

func (s *Store) loadLocked(ctx context.Context) error {
	if s.entries != nil {
		return nil
	}
	stored, err := s.etcd.KV.Get(ctx, s.prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}

	s.revision = (stored.Header.Revision + 1) * span
	s.oldest = s.revision
	s.entries = map[string]entry{}
	for _, kv := range stored.Kvs {
		s.entries[string(kv.Key)] = entry{kv: &mvccpb.KeyValue{Key: kv.Key, Value: kv.Value, ModRevision: s.revision}, stored: kv.ModRevision}
	}
	return nil
}

// write sets a key that is at the expected revision, or deletes it if value is nil.
func (s *Store) write(ctx context.Context, key string, value []byte, expected int64) (kubernetes.PutResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.loadLocked(ctx); err != nil {
		return kubernetes.PutResponse{}, err
	}

	var succeeded bool
	var err error
	switch e := s.entries[key]; {
	case e.kv.GetModRevision() != expected:
	case s.renewalsLeft > 0 && !e.uncertain && e.kv != nil && value != nil && s.isRenewal(e.kv.Value, value):
		s.renewalsLeft--
		s.revision++
		s.setLocked(key, value, entry{stored: e.stored, renewed: true})
		succeeded = true
	default:
		succeeded, err = s.persistLocked(ctx, key, value)
	}
	return kubernetes.PutResponse{Succeeded: succeeded, Revision: s.revision, KV: s.entries[key].kv}, err
}

// persistLocked writes a key to etcd. If it finds the result of an earlier write that had failed, that
// write takes effect instead.
func (s *Store) persistLocked(ctx context.Context, key string, value []byte) (succeeded bool, err error) {
	e, exists := s.entries[key]
	var resp kubernetes.PutResponse
	if value != nil {
		resp, err = s.etcd.Kubernetes.OptimisticPut(ctx, key, value, e.stored, kubernetes.PutOptions{GetOnFailure: true})
	} else {
		var deleted kubernetes.DeleteResponse
		deleted, err = s.etcd.Kubernetes.OptimisticDelete(ctx, key, e.stored, kubernetes.DeleteOptions{GetOnFailure: true})
		resp = kubernetes.PutResponse(deleted)
	}
	if err != nil {
		if exists {
			e.uncertain = true
			s.entries[key] = e
		}
		return false, err
	}

	s.revision = max(s.revision, resp.Revision*span) + 1
	if !resp.Succeeded {
		s.setLocked(key, resp.KV.GetValue(), entry{stored: resp.KV.GetModRevision()})
		return false, nil
	}
	s.renewalsLeft = maxRenewals
	s.setLocked(key, value, entry{stored: resp.Revision})
	return true, nil
}

// setLocked records a change at the current revision, and wakes the watches.
func (s *Store) setLocked(key string, value []byte, e entry) {
	e.kv = &mvccpb.KeyValue{Key: []byte(key), Value: value, ModRevision: s.revision}
	event := &clientv3.Event{Kv: e.kv, PrevKv: s.entries[key].kv}
	if event.PrevKv == nil {
		e.kv.CreateRevision = s.revision
	}
	if value == nil {
		event.Type = clientv3.EventTypeDelete
		delete(s.entries, key)
	} else {
		s.entries[key] = e
	}

	for s.size > historyBytes {
		s.oldest = s.history[0].Kv.ModRevision
		s.size -= len(s.history[0].Kv.Value)
		s.history = s.history[1:]
	}
	s.history = append(s.history, event)
	s.size += len(value)

	close(s.changed)
	s.changed = make(chan struct{})
}

// A writer replaces the writes of a client.
type writer struct {
	kubernetes.Interface
	store *Store
}

func (w writer) OptimisticPut(ctx context.Context, key string, value []byte, expected int64, _ kubernetes.PutOptions) (kubernetes.PutResponse, error) {
	return w.store.write(ctx, key, value, expected)
}

func (w writer) OptimisticDelete(ctx context.Context, key string, expected int64, _ kubernetes.DeleteOptions) (kubernetes.DeleteResponse, error) {
	resp, err := w.store.write(ctx, key, nil, expected)
	return kubernetes.DeleteResponse(resp), err
}
