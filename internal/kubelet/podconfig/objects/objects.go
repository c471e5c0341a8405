// Package objects caches the API objects that the node's pods reference.
//
// Each referenced ConfigMap, Secret, claim, PersistentVolume, RuntimeClass and CSIDriver is watched
// by name from Acquire to Release, once however many pods use it. Reading an acquired object costs no
// request, and returns the last seen version while the API server is unreachable. Immutable objects
// are not watched, but read again for each new user. Config.Strategy can replace the watches of
// ConfigMaps and Secrets with polling, and Config.PollClaims those of claims and PersistentVolumes.
// A polled claim that gains a user is served only once it has been read again.
// Service account tokens are cached and renewed. Services, which pods see
// as environment variables, share one watch that starts at the first read.
//
// If the API server has not responded since startup, reads fall back to Config.Checkpoint.
//
// Run starts one goroutine per acquired object, which exits when the object is released, and one for
// all services. All stop when the context is done. A Store is safe for concurrent use. Returned
// objects are shared and must not be modified. API errors are passed through for use with
// apierrors.
package objects

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// Config configures a Store.
type Config struct {
	Client *kubeapi.Client
	Log    *slog.Logger

	// Strategy selects how changes to ConfigMaps and Secrets are detected. Watch is the default.
	// Cache rereads an object when it is older than Age or gains a user. Get additionally sends
	// every read to the API server.
	Strategy kubeletconfig.ResourceChangeDetectionStrategy
	// Age returns the TTL of objects that are not watched. It must be safe for concurrent use. The
	// default is one minute.
	Age func() time.Duration
	// PollClaims polls claims and PersistentVolumes without trying to watch them. If false, the
	// Store falls back to polling each time a list is forbidden.
	PollClaims bool
	// Checkpoint serves an object that the API server has not delivered since startup, if the
	// server is unavailable or takes longer than Timeout. Any authoritative response ends the
	// fallback. Optional.
	Checkpoint checkpoint
	// Timeout is how long a read waits for the API server before it uses Checkpoint. The default is
	// 2 s.
	Timeout time.Duration

	// Certificates issues pod certificates. Optional.
	Certificates certificates

	// Backoff is the delay between attempts to reach the API server. The default is
	// listwatch.QuickBackoff.
	Backoff listwatch.Backoff
}

func (c Config) withDefaults() Config {
	c.Strategy = cmp.Or(c.Strategy, kubeletconfig.WatchChangeDetectionStrategy)
	if c.Age == nil {
		c.Age = func() time.Duration { return time.Minute }
	}
	if c.Backoff == nil {
		c.Backoff = listwatch.QuickBackoff
	}
	c.Timeout = cmp.Or(c.Timeout, 2*time.Second)
	return c
}

// A Store caches objects and tokens.
type Store struct {
	cfg      Config
	tokens   tokens
	services *services
	wake     notify.Signal // a watch needs to be started

	mu struct {
		sync.Mutex
		entries     map[podvolumes.Ref]*entry
		acquired    map[types.UID]map[podvolumes.Ref]bool
		pending     []*entry // entries whose watch has not started
		subscribers []func(types.UID)
	}
}

// An entry is one acquired object. A user is a pod, or another component, that has acquired the object.
// The fields after requestNow are guarded by Store.mu.
type entry struct {
	ref        podvolumes.Ref
	stop       chan struct{} // closed when the last user releases the object
	requestNow notify.Signal // ends the wait for the next request; ignored by a running watch

	// ready unblocks the readers. It is closed at the first response or error to a request that was sent
	// after requestedAt.
	ready          chan struct{}
	requestedAt    time.Time // when the entry was created or last invalidated
	requestIsFresh bool      // the request in flight was sent after requestedAt
	// unconfirmed is set from a new user of a polled claim until the next fresh response. The cached claim is
	// not served meanwhile: it may be another claim of the same name, whose data is not for that user.
	unconfirmed bool

	cancel      context.CancelFunc // stops the watch; nil until it starts
	users       map[types.UID]bool
	object      runtime.Object // nil if the object does not exist
	synced      bool           // object came from the API server, however long ago
	err         error          // why the first read failed; nil once synced
	outage      error          // error from the last watch attempt, if any
	outageSince time.Time      // start of the outage
}

// New returns a Store. It starts no watch before Run.
func New(cfg Config) *Store {
	s := &Store{cfg: cfg.withDefaults(), wake: notify.NewSignal()}
	s.tokens = newTokens(s.cfg)
	s.services = newServices(cfg.Log)
	if cfg.Checkpoint != nil {
		s.services.timeout = s.cfg.Timeout
	}
	s.mu.entries = map[podvolumes.Ref]*entry{}
	s.mu.acquired = map[types.UID]map[podvolumes.Ref]bool{}
	return s
}

// Subscribe registers changed to be called for each user when an object is first read, changes or
// is deleted. changed runs on the watch goroutines and must not block. Call Subscribe before Run.
func (s *Store) Subscribe(changed func(uid types.UID)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.subscribers = append(s.mu.subscribers, changed)
}

// Run watches the acquired objects until ctx is done and all its goroutines have exited.
func (s *Store) Run(ctx context.Context) error {
	var watches sync.WaitGroup
	defer watches.Wait()
	if s.cfg.Checkpoint != nil {
		s.services.request() // the checkpoint stores the services, even if no pod reads them
	}
	for {
		s.mu.Lock()
		start := s.mu.pending
		s.mu.pending = nil
		s.mu.Unlock()
		for _, e := range start {
			watches.Go(func() { s.watch(ctx, e) })
		}
		if s.services.begin() {
			watches.Go(func() { s.services.watch(ctx, s.cfg.Client, s.cfg.Backoff) })
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake:
		}
	}
}

// Acquire caches every object that a pod references until Release. Calling it again replaces the pod's
// references.
func (s *Store) Acquire(pod *v1.Pod) {
	s.acquire(pod.UID, podvolumes.Refs(pod))
	if staticpod.IsStatic(pod) {
		s.tokens.addStatic(pod.UID)
	}
}

// AcquireRuntimeClasses caches exactly these RuntimeClasses for a user that is not a pod.
func (s *Store) AcquireRuntimeClasses(user types.UID, names []string) {
	s.acquire(user, refsTo(podvolumes.RefRuntimeClass, names))
}

// AcquireCSIDrivers caches exactly these CSIDrivers for a user that is not a pod and acquires nothing else.
func (s *Store) AcquireCSIDrivers(user types.UID, names []string) {
	s.acquire(user, refsTo(podvolumes.RefCSIDriver, names))
}

func refsTo(kind podvolumes.RefKind, names []string) []podvolumes.Ref {
	refs := make([]podvolumes.Ref, 0, len(names))
	for _, name := range names {
		refs = append(refs, podvolumes.Ref{Kind: kind, Name: name})
	}
	return refs
}

// acquire replaces a user's references with refs. PersistentVolumes acquired through claims are
// retained.
func (s *Store) acquire(user types.UID, refs []podvolumes.Ref) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ref := range s.mu.acquired[user] {
		if !slices.Contains(refs, ref) && ref.Kind != podvolumes.RefPersistentVolume {
			s.dropLocked(user, ref)
		}
	}
	for _, ref := range refs {
		s.acquireLocked(user, ref)
	}
}

// Release drops everything acquired for a pod, including its tokens and certificates.
func (s *Store) Release(uid types.UID) {
	s.mu.Lock()
	for ref := range s.mu.acquired[uid] {
		s.dropLocked(uid, ref)
	}
	s.mu.Unlock()
	s.tokens.forget(uid)
	if s.cfg.Certificates != nil {
		s.cfg.Certificates.Release(uid)
	}
}

func (s *Store) acquireLocked(uid types.UID, ref podvolumes.Ref) {
	if s.mu.acquired[uid][ref] {
		return
	}
	if s.mu.acquired[uid] == nil {
		s.mu.acquired[uid] = map[podvolumes.Ref]bool{}
	}
	s.mu.acquired[uid][ref] = true
	e := s.mu.entries[ref]
	switch {
	case e == nil:
		e = &entry{
			ref: ref, stop: make(chan struct{}), requestNow: notify.NewSignal(), ready: make(chan struct{}), requestedAt: time.Now(),
			requestIsFresh: true, users: map[types.UID]bool{},
		}
		s.mu.entries[ref] = e
		s.mu.pending = append(s.mu.pending, e)
		s.wake.Notify()
	case s.rereads(ref), s.polls(ref), immutable(e.object):
		// No watch reports that the object was changed, or deleted and created again.
		e.invalidateLocked()
		e.unconfirmed = ref.Kind == podvolumes.RefClaim
	case e.outage != nil:
		e.requestNow.Notify() // the new pod should not wait for the end of a long backoff
	}
	e.users[uid] = true
}

func (s *Store) dropLocked(uid types.UID, ref podvolumes.Ref) {
	delete(s.mu.acquired[uid], ref)
	if len(s.mu.acquired[uid]) == 0 {
		delete(s.mu.acquired, uid)
	}
	e := s.mu.entries[ref]
	delete(e.users, uid)
	if len(e.users) > 0 {
		return
	}
	delete(s.mu.entries, ref)
	s.mu.pending = slices.DeleteFunc(s.mu.pending, func(p *entry) bool { return p == e })
	close(e.stop)
	if e.cancel != nil {
		e.cancel()
	}
}

// update stores an object from the API server. If the object has changed, update notifies its
// users and returns true.
func (s *Store) update(e *entry, object runtime.Object) (changed bool) {
	if object != nil {
		if accessor, err := meta.Accessor(object); err == nil {
			accessor.SetManagedFields(nil) // unused, and about half of the object's size
		}
	}
	s.mu.Lock()
	isNew := !e.synced || !sameVersion(e.object, object)
	wasWithheld := e.unconfirmed && e.requestIsFresh
	e.unconfirmed = e.unconfirmed && !e.requestIsFresh
	e.object = object
	e.synced = true
	e.err = nil
	e.outage = nil
	s.markReadyLocked(e)
	s.mu.Unlock()
	if isNew || wasWithheld {
		s.notifyUsers(e)
	}
	return isNew
}

// recordError records a failed request, and reports whether it begins an outage. The cached object
// is retained, and readers that wait for a newer version get the cached version.
func (s *Store) recordError(e *entry, err error) (first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	first = e.outage == nil
	if first {
		e.outageSince = time.Now()
	}
	e.outage = err
	if !e.synced {
		e.err = err
	}
	s.markReadyLocked(e)
	return first
}

// recordRecovery records that a watch has resumed.
func (s *Store) recordRecovery(e *entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e.outage = nil
}

// markReadyLocked unblocks the entry's readers, unless the request was sent before the entry was last
// invalidated.
func (s *Store) markReadyLocked(e *entry) {
	if !e.requestIsFresh {
		return
	}
	select {
	case <-e.ready:
	default:
		close(e.ready)
	}
}

// Problems returns the objects that cannot be watched and are served from the cache.
func (s *Store) Problems() []health.Problem {
	problems := s.services.problems()
	s.mu.Lock()
	defer s.mu.Unlock()
	for ref, e := range s.mu.entries {
		if e.outage != nil {
			problems = append(problems, health.Problem{
				Code:     health.WatchFailing,
				Severity: health.Error,
				Object:   health.ParseObject(ref.String()),
				Message:  e.outage.Error(),
				Since:    e.outageSince,
			})
		}
	}
	return problems
}

// notifyUsers calls the subscribers for each user of an object, outside the lock.
func (s *Store) notifyUsers(e *entry) {
	s.mu.Lock()
	users := make([]types.UID, 0, len(e.users))
	for uid := range e.users {
		users = append(users, uid)
	}
	subscribers := slices.Clone(s.mu.subscribers)
	s.mu.Unlock()
	for _, changed := range subscribers {
		for _, uid := range users {
			changed(uid)
		}
	}
}
