package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// firstRetry is the initial backoff. It doubles up to Config.MaxRetry.
const firstRetry = 200 * time.Millisecond

// errImmutable stops the watch of an immutable object.
var errImmutable = errors.New("immutable")

// watch keeps one entry current until it is released or ctx is done, by list and watch or by
// repeated reads.
func (s *Store) watch(ctx context.Context, e *entry) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.mu.Lock()
	e.cancel = cancel
	dropped := len(e.holders) == 0
	s.mu.Unlock()
	if dropped {
		return
	}
	log := s.cfg.Log.With("object", e.ref.String())
	backoff, failing := firstRetry, false
	for ctx.Err() == nil {
		err := s.syncEntry(ctx, e)
		switch {
		case errors.Is(err, errImmutable), ctx.Err() != nil:
			return
		case err == nil: // the server closed the watch, as it does every few minutes
			backoff, failing = firstRetry, false
			continue
		case apierrors.IsForbidden(err) && s.poll(ctx, e) == nil:
			backoff, failing = firstRetry, false
			continue
		}
		s.recordError(e, err)
		if !failing {
			failing = true
			log.Warn("cannot watch object; using the cached version", "err", err)
		}
		if !retry.Sleep(ctx, backoff) {
			return
		}
		backoff = min(2*backoff, s.cfg.MaxRetry)
	}
}

// follow lists and watches the object. It returns nil if the watch ended normally.
func (s *Store) follow(ctx context.Context, e *entry) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	update := func(found runtime.Object) {
		s.update(e, found)
		if immutable(found) {
			stop(errImmutable)
		}
	}
	apply := func(what watch.EventType) func(object) {
		return func(o object) {
			switch bundle, isBundle := o.(*certificatesv1.ClusterTrustBundle); {
			case isBundle:
				s.bundleEvent(e, what, bundle)
			case o.GetName() != e.ref.Name:
			case what == watch.Deleted:
				update(nil)
			default:
				update(o)
			}
		}
	}
	c := s.client(e.ref)
	err := listwatch.New(listwatch.Config[object]{
		Source:        c.source,
		FieldSelector: c.selector,
		Sink: &listwatch.Funcs[object]{
			OnReplace: func(items []object) { update(pick(e.ref, items)) },
			OnPut:     apply(watch.Modified),
			OnDelete:  apply(watch.Deleted),
		},
	}).Sync(ctx)
	if err != nil {
		return fmt.Errorf("watch %s: %w", e.ref, cmp.Or(context.Cause(ctx), err))
	}
	return nil
}

// pick returns the entry's object from a list, or nil if it is absent.
func pick(ref podvolumes.Ref, items []object) runtime.Object {
	if ref == podvolumes.TrustBundles {
		return bundles(items)
	}
	for _, item := range items {
		if item.GetName() == ref.Name {
			return item
		}
	}
	return nil
}

// poll gets an object that the node may not list, then sleeps for the poll interval.
func (s *Store) poll(ctx context.Context, e *entry) error {
	object, err := s.client(e.ref).get(ctx)
	if apierrors.IsNotFound(err) {
		object, err = nil, nil
	}
	if err != nil {
		return err
	}
	s.update(e, object)
	retry.Sleep(ctx, s.cfg.Poll)
	return nil
}

// sameVersion reports whether a and b are the same version of an object.
func sameVersion(a, b runtime.Object) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	one, err1 := meta.Accessor(a)
	two, err2 := meta.Accessor(b)
	return errors.Join(err1, err2) == nil && one.GetUID() == two.GetUID() && one.GetResourceVersion() == two.GetResourceVersion() && one.GetResourceVersion() != ""
}

func immutable(object runtime.Object) bool {
	switch o := object.(type) {
	case *v1.ConfigMap:
		return o.Immutable != nil && *o.Immutable
	case *v1.Secret:
		return o.Immutable != nil && *o.Immutable
	}
	return false
}
