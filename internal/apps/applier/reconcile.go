package applier

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// establishTimeout is how long a new CRD may take to be served before its
// resources are reported as problems.
const establishTimeout = 10 * time.Second

// object is the metadata of an object in the API.
type object = metav1.PartialObjectMetadata

// A round is one reconcile.
type round struct {
	session
	// desired contains all documents. It includes Pods, although they are not applied.
	desired map[manifest.Key]manifest.Document
	// live contains the managed objects, except copies, as they were at the start of the round.
	live map[manifest.Key]*object
	// unlisted contains the errors of the kinds that could not be listed, and whose objects are missing from live.
	unlisted map[schema.GroupKind]error
	// recreates contains the Deployments that get the default strategy Recreate.
	recreates map[manifest.Key]bool
	// autoscaled contains the targets of HorizontalPodAutoscalers.
	autoscaled   map[manifest.Key]bool
	stamps       map[manifest.Key]string
	frozen       sets.Set[manifest.Key]
	retainedKeys map[manifest.Key][]string

	// The fields below are the results of the round.
	problems []manifest.Problem
	warnings []health.Problem
	watches  map[watchKey]bool
	// needsRetry is set if work is left.
	needsRetry bool
	// missingKind is set if the kind of a document is not served.
	missingKind bool
	// nextDeadline is the time until the earliest deadline, or 0 if there is none.
	nextDeadline time.Duration
}

// reconcile applies the documents and prunes everything else. An error means that it
// changed nothing.
func (a *Applier) reconcile(ctx context.Context, desired Desired) (*round, error) {
	s, err := a.newSession(ctx)
	if err != nil {
		return nil, err
	}
	r := &round{
		session:      s,
		stamps:       desired.Stamps,
		desired:      map[manifest.Key]manifest.Document{},
		live:         map[manifest.Key]*object{},
		unlisted:     map[schema.GroupKind]error{},
		recreates:    map[manifest.Key]bool{},
		frozen:       sets.New[manifest.Key](),
		retainedKeys: desired.RetainedKeys,
		watches:      map[watchKey]bool{},
	}

	for key := range desired.Frozen {
		key = r.key(manifest.Document{Key: key})
		r.frozen.Insert(key)
		// A frozen object may be changed or deleted, so its next apply is no revert, and has no backoff.
		delete(a.applied, key)
	}
	keys := r.plan(desired.Documents)
	if len(keys) > 0 {
		r.autoscaled, err = r.autoscalerTargets(ctx)
		if err != nil {
			return nil, err
		}
	}
	r.listManaged(ctx, keys)

	for _, key := range keys {
		r.sync(ctx, key, r.desired[key])
	}
	if err := r.syncClaims(ctx); err != nil {
		r.failed(ctx, claimKind.Kind, err)
	}

	for key, d := range a.accepted.docs {
		if _, ok := r.desired[key]; !ok {
			r.rememberJob(key, d)
			a.accepted.remove(key)
			delete(a.applied, key)
			a.unlistedRemovals.Insert(key)
		} else if obj := r.live[key]; obj != nil && r.frozen.Has(key) {
			a.accepted.setLabel(key, labelFor(obj)) // no apply records it, as it must after an upgrade
		}
	}
	maps.DeleteFunc(a.unlistedRemovals, func(key manifest.Key, _ sets.Empty) bool {
		_, isDesired := r.desired[key]
		return isDesired || r.frozen.Has(key) || r.unlisted[kindOf(key)] == nil
	})
	r.recordUnmarked()
	if err := a.accepted.save(); err != nil {
		a.cfg.Log.Error("cannot save the applied manifests", "err", err)
		r.needsRetry = true
	}

	if desired.Prune {
		r.tombstones.batch(func() { r.prune(ctx) })
	}
	return r, nil
}

// plan fills desired and returns the keys to apply, in order.
func (r *round) plan(docs []manifest.Document) []manifest.Key {
	var keys []manifest.Key
	for _, d := range docs {
		key := r.key(d)
		if first, ok := r.desired[key]; ok {
			r.problems = append(r.problems, d.Duplicate(first))
			continue
		}
		r.desired[key] = d
		if kindOf(key) != podKind && !r.frozen.Has(key) {
			keys = append(keys, key)
		}
	}
	slices.SortStableFunc(keys, func(a, b manifest.Key) int { return rank(kindOf(a)) - rank(kindOf(b)) })
	return keys
}

// listManaged fills live, and narrows the tracked kinds to those that have
// documents or objects.
func (r *round) listManaged(ctx context.Context, keys []manifest.Key) {
	kinds := r.tracked
	handedOver := r.handedOver.Swap(false)
	if handedOver || kinds == nil {
		kinds = map[schema.GroupKind]bool{}
		for kind := range r.resources {
			if kind != podKind && kind.Kind != "Event" {
				kinds[kind] = true
			}
		}
	}

	r.tracked = map[schema.GroupKind]bool{}
	for _, key := range keys {
		kinds[kindOf(key)] = true
		r.tracked[kindOf(key)] = true
	}

	labeled := map[types.UID]*object{}
	for kind := range kinds {
		res, ok := r.resources[kind]
		if !ok {
			if r.incomplete != nil {
				r.tracked[kind] = true
				r.needsRetry = true
			}
			continue
		}
		objects, err := r.listLabeled(ctx, res.gvr)
		if err != nil {
			r.failed(ctx, kind.String(), err)
			r.tracked[kind] = true
			r.unlisted[kind] = fmt.Errorf("list %s: %w", kind, err)
			continue
		}
		for _, obj := range objects {
			labeled[obj.UID] = obj
			if isManaged(obj) && r.marks.isOriginal(obj) {
				r.live[keyOf(kind, obj)] = obj
				r.tracked[kind] = true
			}
		}
	}
	r.labeled = labeled

	for kind := range r.tracked {
		r.watch(kind, managedFields)
	}
}

// sync applies one document, or else the last version that the API server accepted.
func (r *round) sync(ctx context.Context, key manifest.Key, d manifest.Document) {
	if !slices.Contains(r.resources[kindOf(key)].versions, d.GVK.Version) {
		r.notServed(d)
		return
	}

	err := r.ensure(ctx, key, d)
	if err == nil {
		r.accepted.put(key, d)
		r.tombstones.forget(key)
		r.warnContested(key, d)
		return
	}

	r.needsRetry = true
	if apierrors.IsConflict(err) || errors.Is(err, errPending) { // a conflict: the object changed since it was read
		return
	}
	r.problems = append(r.problems, r.problemsOf(ctx, key, d, r.live[key], err)...)

	last, wasAccepted := r.accepted.docs[key]
	if !wasAccepted {
		return
	}
	isEdited := !bytes.Equal(last.Written, d.Written)
	if isEdited && !errors.Is(err, errDeleting) {
		if err := r.ensure(ctx, key, last); err != nil {
			r.failed(ctx, key.String(), err)
		}
	}
}

// notServed handles a document whose kind or version the API server does not serve.
func (r *round) notServed(d manifest.Document) {
	r.missingKind = true
	if r.incomplete != nil {
		r.needsRetry = true
	}
	r.watch(crdKind, anyChange)
	r.watch(apiServiceKind, anyChange)

	for key, crd := range r.applied {
		// A CRD's name is <plural>.<group>.
		_, group, _ := strings.Cut(key.Name, ".")
		definesGroup := kindOf(key) == crdKind && group == d.GVK.Group
		if definesGroup && time.Since(crd.at) < establishTimeout {
			r.needsRetry = true
			return
		}
	}

	r.problems = append(r.problems, unservedKind(d))
}

// watch requests a reconcile on events of a kind, if the kind is served.
func (r *round) watch(kind schema.GroupKind, on trigger) {
	if res, ok := r.resources[kind]; ok {
		r.watches[watchKey{res.gvr, on}] = true
	}
}

// wakeAfter requests a reconcile after a positive duration at the latest.
func (r *round) wakeAfter(d time.Duration) {
	if r.nextDeadline == 0 || d < r.nextDeadline {
		r.nextDeadline = d
	}
}

// failed logs an error that belongs to no document, and requests a retry.
func (r *round) failed(ctx context.Context, what string, err error) {
	r.needsRetry = true
	if ctx.Err() == nil {
		r.cfg.Log.Warn("cannot reconcile an object of the manifest directory", "object", what, "err", err)
	}
}
