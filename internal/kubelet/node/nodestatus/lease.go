package nodestatus

import (
	"context"
	"fmt"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// renew renews the node's Lease every quarter of its duration until ctx is done. After a failure it retries
// with backoff, and logs only the first failure. A deleted Node gets no Lease, because the garbage collector
// would delete that Lease again each time.
func (r *Reporter) renew(ctx context.Context) {
	var lease *coordinationv1.Lease // as last written; nil if it must be read first
	failures := 0
	lastSucceeded := false
	for delay := time.Duration(0); r.awaitRenewal(ctx, delay); {
		delay = r.cfg.LeaseDuration / 4
		if r.deleted.Load() {
			lease = nil
			r.cfg.LeaseReaders.Updated() // readers must not wait for a renewal that will not come
			continue
		}
		// A renewal that no client would read is skipped, unless the last attempt has failed.
		if lastSucceeded && r.cfg.LeaseReaders.Skip() {
			lease = nil // another client may change it before the next renewal
			continue
		}

		var err error
		lease, err = r.tryRenew(ctx, lease)
		r.cfg.LeaseReaders.Updated()
		lastSucceeded = err == nil
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			if failures > 0 {
				r.log.Info("node lease renewal recovered")
			}
			failures = 0
			continue
		}

		failures++
		if failures == 1 {
			r.log.Warn("cannot renew node lease; will retry", "err", err)
		}
		r.watched.distrust()
		delay = retry.JitteredBackoff(failures, initialBackoff, maxBackoff)
	}
}

// awaitRenewal waits for delay, or until a client needs a renewal that was skipped. It reports whether
// ctx is still active.
func (r *Reporter) awaitRenewal(ctx context.Context, delay time.Duration) bool {
	select {
	case <-time.After(delay):
	case <-r.cfg.LeaseReaders.Waiting():
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// tryRenew updates the Lease's renew time and returns the Lease. If current is nil, it reads or creates
// the Lease first. After an error it returns nil, because another client may have changed or deleted
// the Lease.
func (r *Reporter) tryRenew(ctx context.Context, current *coordinationv1.Lease) (*coordinationv1.Lease, error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
	defer cancel()
	if current == nil {
		var err error
		current, err = r.cfg.Leases.Get(ctx, r.cfg.Node, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			created, err := r.cfg.Leases.Create(ctx, r.leaseFrom(nil), metav1.CreateOptions{})
			if err != nil {
				return nil, fmt.Errorf("create lease: %w", err)
			}
			return created, nil
		}
		if err != nil {
			return nil, fmt.Errorf("get lease: %w", err)
		}
	}
	updated, err := r.cfg.Leases.Update(ctx, r.leaseFrom(current), metav1.UpdateOptions{})
	if err != nil {
		return nil, fmt.Errorf("renew lease: %w", err)
	}
	return updated, nil
}

// leaseFrom returns the next version of the Lease. The Node owns it, so that it is
// garbage-collected with the Node.
func (r *Reporter) leaseFrom(current *coordinationv1.Lease) *coordinationv1.Lease {
	lease := current.DeepCopy()
	if lease == nil {
		lease = &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: r.cfg.Node, Namespace: "kube-node-lease"}}
	}
	if node := r.Node(); node != nil {
		lease.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID}}
	}
	lease.Spec.HolderIdentity = &r.cfg.Node
	lease.Spec.LeaseDurationSeconds = new(int32(r.cfg.LeaseDuration / time.Second))
	lease.Spec.RenewTime = new(metav1.NewMicroTime(time.Now()))
	return lease
}
