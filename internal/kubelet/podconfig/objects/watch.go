package objects

import (
	"context"
	"errors"
	"fmt"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// stableAfter is how long an attempt must last for its failure to count as the first of a series.
const stableAfter = time.Minute

// errAwaitUser ends an attempt without a failure. No further request is needed until the entry is
// invalidated, which happens when another pod acquires the object.
var errAwaitUser = errors.New("the object is read again for its next user")

// A tracker updates one entry. Only the entry's goroutine uses it.
type tracker struct {
	store *Store
	entry *entry

	loop      *listwatch.Loop[object] // remembers the version from which to resume; nil forces a list
	stopWatch context.CancelCauseFunc // ends the running watch
	sameReads int                     // consecutive polls that returned the same version
}

// watch updates one entry until it is released or ctx is done, by list and watch or by
// repeated reads.
func (s *Store) watch(ctx context.Context, e *entry) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.mu.Lock()
	e.cancel = cancel
	dropped := len(e.users) == 0
	s.mu.Unlock()
	if dropped {
		return
	}

	t := &tracker{store: s, entry: e}
	failures := 0
	for {
		began := time.Now()
		err := t.sync(ctx)
		if ctx.Err() != nil {
			return
		}
		if err == nil || time.Since(began) > stableAfter {
			failures = 0
		}
		switch {
		case err == nil:
		case errors.Is(err, errAwaitUser):
			failures = 0
			t.awaitUser(ctx)
		default:
			failures++
			t.backOff(ctx, failures, err)
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// sync rereads, polls or watches the object, depending on its kind. It returns nil when it should
// be called again at once.
func (t *tracker) sync(ctx context.Context) error {
	switch ref := t.entry.ref; {
	case t.store.rereads(ref):
		return t.store.reread(ctx, t.entry)
	case t.store.polls(ref):
		return t.poll(ctx)
	}
	err := t.follow(ctx)
	if !apierrors.IsForbidden(err) {
		return err
	}
	// The node may be allowed to get an object that it may not list.
	if errPoll := t.poll(ctx); errPoll != nil {
		return err
	}
	return nil
}

// awaitUser waits until the entry is invalidated or ctx is done.
func (t *tracker) awaitUser(ctx context.Context) {
	t.loop = nil
	select {
	case <-t.entry.requestNow:
	case <-ctx.Done():
	}
}

// backOff records a failure and waits for the next attempt.
func (t *tracker) backOff(ctx context.Context, failures int, err error) {
	if t.store.recordError(t.entry, err) {
		t.store.cfg.Log.Warn("cannot watch object; using the cached version", "object", t.entry.ref.String(), "err", err)
	}
	backoff := t.store.cfg.Backoff
	if apierrors.IsForbidden(err) {
		// The node authorizer forbids reading the objects of a new pod until it has seen that pod.
		backoff = listwatch.QuickBackoff
	}
	t.entry.sleep(ctx, backoff(failures, err))
}

// follow watches the object, from the version that the previous watch reached if there was one. It
// returns nil if the server ended the watch, as it does every few minutes.
func (t *tracker) follow(ctx context.Context) error {
	t.store.beginRead(t.entry)
	if t.loop == nil {
		t.loop = t.newLoop()
	}
	ctx, t.stopWatch = context.WithCancelCause(ctx)
	defer t.stopWatch(nil)
	err := t.loop.Sync(ctx)
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	if err != nil {
		return fmt.Errorf("watch %s: %w", t.entry.ref, err)
	}
	return nil
}

func (t *tracker) newLoop() *listwatch.Loop[object] {
	c := t.store.client(t.entry.ref)
	return listwatch.New(listwatch.Config[object]{
		Source:        c.source,
		FieldSelector: c.selector,
		Stream:        !t.store.cfg.Client.NoWatchList,
		Report:        func(error) { t.store.recordRecovery(t.entry) }, // Sync reports only successes
		Sink: &listwatch.Funcs[object]{
			OnReplace: func(items []object) { t.update(pick(t.entry.ref, items)) },
			OnPut:     func(o object) { t.handleEvent(watch.Modified, o) },
			OnDelete:  func(o object) { t.handleEvent(watch.Deleted, o) },
		},
	})
}

func (t *tracker) handleEvent(what watch.EventType, o object) {
	if bundle, ok := o.(*certificatesv1.ClusterTrustBundle); ok {
		t.store.bundleEvent(t.entry, what, bundle)
		return
	}
	if o.GetName() != t.entry.ref.Name {
		return
	}
	if what == watch.Deleted {
		t.update(nil)
		return
	}
	t.update(o)
}

// update stores a version from the watch. It ends the watch if the object is immutable, or if a
// new user needs a newer response.
func (t *tracker) update(found runtime.Object) {
	t.store.update(t.entry, found)
	if immutable(found) || t.store.invalidated(t.entry) {
		t.stopWatch(errAwaitUser)
	}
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

// sameVersion reports whether a and b are the same version of an object.
func sameVersion(a, b runtime.Object) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	one, isObject := a.(object)
	two, isOtherObject := b.(object)
	hasVersion := isObject && one.GetResourceVersion() != ""
	if !hasVersion || !isOtherObject {
		return false
	}
	return one.GetUID() == two.GetUID() && one.GetResourceVersion() == two.GetResourceVersion()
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
