package etcdstore

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/v3/kubernetes"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// MinFreeToCreate is the free disk space required to create an object. etcd does not survive a
	// failed write.
	MinFreeToCreate = 64 << 20
	// minFreeToUpdate is the free disk space required to update an object. It is lower because
	// deleting a pod, which may free the disk, begins with an update.
	minFreeToUpdate = 16 << 20
	// maxUncommitted bounds the bytes held in memory until the next commit to the database.
	maxUncommitted = 1 << 20
)

// reasonFull is the reason of status 507, for which Kubernetes defines none.
const reasonFull metav1.StatusReason = "InsufficientStorage"

// A guard rejects writes for which there is no space before they reach etcd. Reads and deletions
// always pass, and writes are accepted again as soon as there is space. Its methods may be called
// concurrently.
type guard struct {
	dir           string
	free          func(dir string) uint64 // free disk space in bytes
	size          func() int64            // bytes in use in the database
	limit         int64                   // size above which creations are rejected
	commit        func()                  // commits the log to the database
	ready         atomic.Bool             // the API has its default objects
	uncommitted   atomic.Int64            // bytes written since commit
	quotaExceeded atomic.Bool             // etcd reported that its quota is exhausted
	rejected      chan struct{}           // signaled when a write was rejected
}

func newGuard(s *Store) *guard {
	backend := s.server.Server.Backend()
	return &guard{
		dir: s.dir, free: freeBytes, size: backend.SizeInUse, limit: s.maxSizeToCreate(), commit: backend.ForceCommit,
		rejected: make(chan struct{}, 1),
	}
}

// Guard wraps a client of the store so that writes for which there is no space
// fail with HTTP status 507.
func (s *Store) Guard(client kubernetes.Interface) kubernetes.Interface {
	return guarded{client, s.guard}
}

// SetBootstrapped records that the API has created its default objects. From
// then on, a creation needs more free space than an update.
func (s *Store) SetBootstrapped() { s.guard.ready.Store(true) }

// Shortage returns why new objects are rejected and the remedy, or "" if they are not.
func (s *Store) Shortage() string { return s.guard.shortage(true) }

// maxSizeToCreate is the size above which creations are rejected. The rest of the quota is reserved
// for the updates that deletions begin with.
func (s *Store) maxSizeToCreate() int64 {
	return s.quota / 8 * 7
}

// shortage returns why a creation, or else an update, is rejected; "" if it is not. Until the API
// is ready a creation counts as an update: a new release adds few default objects, and upstream's
// server exits if it cannot create them.
func (g *guard) shortage(create bool) string {
	create = create && g.ready.Load()
	required := uint64(minFreeToUpdate)
	if create {
		required = MinFreeToCreate
	}
	switch free := g.free(g.dir); {
	case free < required:
		return fmt.Sprintf("the disk of %s is nearly full: %d MiB are free; the API needs %d MiB to create objects and %d MiB to update them, and always accepts deletions: free some space",
			g.dir, free>>20, MinFreeToCreate>>20, minFreeToUpdate>>20)
	case g.quotaExceeded.Load():
		return fmt.Sprintf("the store in %s is full: delete objects that are not needed", g.dir)
	case create && g.size() > g.limit:
		return fmt.Sprintf("the store in %s is nearly full: it holds %d MiB and accepts new objects up to %d MiB: delete some that are not needed",
			g.dir, g.size()>>20, g.limit>>20)
	}
	return ""
}

// admit returns an API error for a write that there is no space for.
func (g *guard) admit(create bool) error {
	message := g.shortage(create)
	if message == "" {
		return nil
	}
	g.requestMaintenance()
	return insufficientStorage(message)
}

// requestMaintenance triggers a maintenance run at once.
func (g *guard) requestMaintenance() {
	select {
	case g.rejected <- struct{}{}:
	default:
	}
}

func insufficientStorage(message string) error {
	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusInsufficientStorage, Reason: reasonFull, Message: message,
	}}
}

// wrote commits when enough was written, to bound memory use.
func (g *guard) wrote(bytes int) {
	if g.uncommitted.Add(int64(bytes)) >= maxUncommitted {
		g.uncommitted.Store(0)
		g.commit()
	}
}

// guarded is a client whose writes pass through a guard.
type guarded struct {
	kubernetes.Interface
	guard *guard
}

// OptimisticPut creates an object (expectedRevision is 0) or updates it.
func (g guarded) OptimisticPut(ctx context.Context, key string, value []byte, expectedRevision int64, opts kubernetes.PutOptions) (kubernetes.PutResponse, error) {
	if err := g.guard.admit(expectedRevision == 0); err != nil {
		return kubernetes.PutResponse{}, err
	}
	resp, err := g.Interface.OptimisticPut(ctx, key, value, expectedRevision, opts)
	if err != nil && rpctypes.ErrorDesc(err) == rpctypes.ErrorDesc(rpctypes.ErrNoSpace) {
		g.guard.quotaExceeded.Store(true)
		return resp, g.guard.admit(false)
	}
	if err == nil {
		g.guard.wrote(len(value))
	}
	return resp, err
}
