package objects

import (
	"context"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// The longest intervals between two polls. Jitter shortens each by up to half.
const (
	// waitingPoll applies while a pod waits for its claim to be bound.
	waitingPoll = 5 * time.Second
	// idlePoll applies to a bound claim, and bounds the time to notice that it was expanded.
	idlePoll = 2 * time.Minute
	// boundVolumePoll applies to a bound PersistentVolume. When the volume changes in a way that
	// matters to a pod, its claim changes too, and that causes an immediate read of the volume.
	boundVolumePoll = 30 * time.Minute
)

// polls reports whether an object is polled without an attempt to watch it.
func (s *Store) polls(ref podvolumes.Ref) bool {
	isStorage := ref.Kind == podvolumes.RefClaim || ref.Kind == podvolumes.RefPersistentVolume
	return isStorage && s.cfg.PollClaims
}

// poll reads an object that the node has no permission to watch, and waits until the next poll is due.
func (t *tracker) poll(ctx context.Context) error {
	s := t.store
	e := t.entry
	stored, _, _ := s.last(e)
	object, err := t.read(ctx, stored)
	if err != nil {
		return err
	}
	t.sameReads++
	if s.update(e, object) {
		t.sameReads = 1
		s.rereadVolume(stored, object)
	}
	e.sleep(ctx, pollInterval(object, t.sameReads))
	return nil
}

// read returns a newer version of the object than stored, or the current one. A routine poll queries the API
// server's cache, which costs etcd nothing. If the object in that cache is older or missing, the cache may
// merely lag, so read follows up with a consistent read.
func (t *tracker) read(ctx context.Context, stored runtime.Object) (runtime.Object, error) {
	s := t.store
	e := t.entry
	// A caller that waits for this read needs the current version, which the cache may not have.
	callerWaits := s.beginRead(e)
	if callerWaits || stored == nil {
		return s.read(ctx, e.ref)
	}
	cached, err := s.client(e.ref).get(ctx, metav1.GetOptions{ResourceVersion: "0"})
	if err != nil && unavailable(err) {
		return nil, err
	}
	if err == nil && notOlder(cached, stored) {
		return cached, nil
	}
	return s.read(ctx, e.ref)
}

// notOlder reports whether a is at least as new as b.
func notOlder(a, b runtime.Object) bool {
	one, isObject := a.(object)
	two, isOtherObject := b.(object)
	return isObject && isOtherObject && !listwatch.Lags(one, two.GetResourceVersion())
}

// rereadVolume causes a poll of a claim's PersistentVolume if the change of the claim suggests that
// the volume has changed too. It ignores other objects.
func (s *Store) rereadVolume(before, after runtime.Object) {
	claim, ok := after.(*v1.PersistentVolumeClaim)
	if !ok {
		return
	}
	previous, seenBefore := before.(*v1.PersistentVolumeClaim)
	volumeUnchanged := seenBefore && !expanding(claim) && sameBinding(previous, claim)
	if volumeUnchanged {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	ref := podvolumes.Ref{Kind: podvolumes.RefPersistentVolume, Name: claim.Spec.VolumeName}
	if volume := s.mu.entries[ref]; volume != nil && s.polls(ref) {
		volume.invalidateLocked()
	}
}

// sameBinding reports whether two versions of a claim have the same UID, phase and capacity. A
// bound claim cannot change its volume.
func sameBinding(a, b *v1.PersistentVolumeClaim) bool {
	sameSize := a.Status.Capacity.Storage().Equal(*b.Status.Capacity.Storage())
	return a.UID == b.UID && a.Status.Phase == b.Status.Phase && sameSize
}

// pollInterval returns the time until the next poll of an object, whose version has been the same
// in the given number of consecutive reads.
func pollInterval(object runtime.Object, sameReads int) time.Duration {
	// An object that is expected to change is polled with backoff, because the change may never come,
	// as when an expansion fails.
	changing := retry.JitteredBackoff(sameReads, waitingPoll, idlePoll)
	switch o := object.(type) {
	case nil: // The object does not exist yet.
		return retry.Jitter(waitingPoll)
	case *v1.PersistentVolumeClaim:
		if o.Status.Phase == v1.ClaimPending {
			return retry.Jitter(waitingPoll)
		}
		if o.Status.Phase == v1.ClaimBound && !expanding(o) {
			return retry.Jitter(idlePoll)
		}
	case *v1.PersistentVolume:
		if o.Status.Phase == v1.VolumeBound {
			return retry.Jitter(boundVolumePoll)
		}
	}
	return changing
}

// expanding reports whether a claim requests more than it has.
func expanding(claim *v1.PersistentVolumeClaim) bool {
	return claim.Spec.Resources.Requests.Storage().Cmp(*claim.Status.Capacity.Storage()) > 0
}
