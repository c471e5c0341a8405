// Package freezer prevents pods from writing to a claim while its data is copied.
//
// A lock on a claim freezes the cgroups of the pods that use the claim, and blocks other such pods
// from starting. A lock never delays a termination: a pod that must stop is thawed, and the lock fails.
//
// The package starts no goroutines, and a Freezer is safe for concurrent use.
package freezer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// freezeTimeout bounds the wait for pods to finish terminating, or to leave their system calls.
	freezeTimeout = 2 * time.Minute
	pollInterval  = 200 * time.Millisecond
	// thawMemory is how long the end of a freeze is remembered, for probes that began before it.
	thawMemory = time.Hour
)

// ErrInUse is returned for an exclusive lock on a claim that a running pod uses.
var ErrInUse = errors.New("the claim is in use")

// cgroups controls the processes of pods. A pod without a cgroup is never an error.
type cgroups interface {
	Freeze(ctx context.Context, uid types.UID) error
	Thaw(uid types.UID) error
	ThawAll(ctx context.Context) error
	HasProcesses(uid types.UID) (bool, error)
}

// Config configures a Freezer. All fields are required.
type Config struct {
	Cgroups cgroups
	// Pods returns the pods that may have containers. Terminating reports whether a pod is being stopped.
	Pods        func() []*v1.Pod
	Terminating func(types.UID) bool
	Log         *slog.Logger
}

// A Freezer grants locks on claims.
type Freezer struct {
	cfg Config

	mu     sync.Mutex              // guards the fields below
	locks  map[string]*claimLock   // by claim, as NAMESPACE/NAME
	thawed map[types.UID]time.Time // when the last freeze of a pod ended
}

// A claimLock is the state of one WithLock call. All claims of the request share it.
type claimLock struct {
	frozen   sets.Set[types.UID] // the pods that the lock has frozen; guarded by Freezer.mu
	cancel   context.CancelCauseFunc
	released chan struct{} // closed once its pods are thawed
}

// New returns a Freezer without locks.
func New(cfg Config) *Freezer {
	return &Freezer{cfg: cfg, locks: map[string]*claimLock{}, thawed: map[types.UID]time.Time{}}
}

// Recover thaws the pods that an earlier process left frozen. It must not overlap a lock.
func (f *Freezer) Recover(ctx context.Context) error { return f.cfg.Cgroups.ThawAll(ctx) }

// A Request asks for a lock.
type Request struct {
	Claim string `json:"claim"` // NAMESPACE/NAME
	// MoreClaims are locked along with Claim. An example is a claim that shares Claim's directory.
	MoreClaims []string `json:"moreClaims,omitempty"`
	// Pods lists the pods that use the data without a claim. They are treated like the pods of the claims.
	Pods []types.UID `json:"pods,omitempty"`
	// Exclusive is for replacing the data: no running pod may use the claim.
	Exclusive bool `json:"exclusive,omitempty"`
	// KeepRunning is for replacing a part of the data, which the running pods do not use. No pod is frozen.
	KeepRunning bool `json:"keepRunning,omitempty"`
}

func (r Request) claims() []string { return append([]string{r.Claim}, r.MoreClaims...) }

// affects reports whether a pod uses the data of the request.
func (r Request) affects(pod *v1.Pod) bool {
	isLocked := func(claim string) bool { return slices.Contains(r.claims(), claim) }
	return slices.Contains(r.Pods, pod.UID) || slices.ContainsFunc(ClaimsOf(pod), isLocked)
}

// WithLock locks a claim while use runs, and passes the frozen running pods to use. The context of use is
// cancelled if the lock fails. WithLock returns nil only if the pods stayed frozen until use returned.
func (f *Freezer) WithLock(ctx context.Context, r Request, use func(ctx context.Context, frozen []*v1.Pod)) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	lock := &claimLock{frozen: sets.New[types.UID](), cancel: cancel, released: make(chan struct{})}
	if err := f.add(r.claims(), lock); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.remove(lock)) }()
	var running []*v1.Pod
	if !r.KeepRunning {
		if running, err = f.freeze(ctx, r, lock); err != nil {
			return err
		}
	}
	if len(running) > 0 {
		f.cfg.Log.Info("froze the pods of a claim", "claim", r.Claim, "count", len(running))
		defer func(start time.Time) {
			f.cfg.Log.Info("thawing the pods of a claim", "claim", r.Claim, "duration", time.Since(start))
		}(time.Now())
	}
	use(ctx, running)
	return context.Cause(ctx)
}

func (f *Freezer) add(claims []string, lock *claimLock) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, claim := range claims {
		if f.locks[claim] != nil {
			return fmt.Errorf("another backup, export or import of claim %s is in progress: wait for it to finish", claim)
		}
	}
	for _, claim := range claims {
		f.locks[claim] = lock
	}
	return nil
}

// remove ends a lock, and thaws the pods that no other lock has frozen.
func (f *Freezer) remove(lock *claimLock) (err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer close(lock.released)
	maps.DeleteFunc(f.locks, func(_ string, other *claimLock) bool { return other == lock })
	maps.DeleteFunc(f.thawed, func(_ types.UID, at time.Time) bool { return time.Since(at) > thawMemory })
	for uid := range lock.frozen {
		if f.frozenByLocked(uid) == nil {
			err = errors.Join(err, f.cfg.Cgroups.Thaw(uid))
			f.thawed[uid] = time.Now()
		}
	}
	return err
}

// freeze freezes every pod of the claim, including pods that are about to start, and returns the pods that
// have processes.
func (f *Freezer) freeze(ctx context.Context, r Request, lock *claimLock) (running []*v1.Pod, _ error) {
	ctx, cancel := context.WithTimeout(ctx, freezeTimeout)
	defer cancel()
	pods, err := f.awaitTerminations(ctx, r)
	if err != nil {
		return nil, err
	}

	for _, pod := range pods {
		hasProcesses, err := f.cfg.Cgroups.HasProcesses(pod.UID)
		switch {
		case err != nil:
			return nil, err
		case hasProcesses && r.Exclusive:
			return nil, fmt.Errorf("%w by pod %s", ErrInUse, pod.Name)
		case hasProcesses:
			running = append(running, pod)
		}
	}

	for _, pod := range pods {
		f.mu.Lock()
		lock.frozen.Insert(pod.UID)
		f.mu.Unlock()
		// The pod may have begun to terminate after the wait above, in which case Release missed this lock.
		if f.cfg.Terminating(pod.UID) {
			return nil, errTerminated(pod)
		}
		if err := f.cfg.Cgroups.Freeze(ctx, pod.UID); err != nil {
			return nil, fmt.Errorf("pod %s: %w", pod.Name, err)
		}
	}
	return running, nil
}

// awaitTerminations returns the pods of a request once none of them is terminating. Freezing such a
// pod would use up its grace period.
func (f *Freezer) awaitTerminations(ctx context.Context, r Request) ([]*v1.Pod, error) {
	for {
		pods := slices.DeleteFunc(f.cfg.Pods(), func(pod *v1.Pod) bool { return !r.affects(pod) })
		i := slices.IndexFunc(pods, func(pod *v1.Pod) bool { return f.cfg.Terminating(pod.UID) })
		if i < 0 {
			return pods, nil
		}
		if !retry.Sleep(ctx, pollInterval) {
			return nil, fmt.Errorf("pod %s is still terminating: %w", pods[i].Name, context.Cause(ctx))
		}
	}
}

func errTerminated(pod *v1.Pod) error {
	return fmt.Errorf("pod %s had to be thawed, because it is being terminated: run the command again", pod.Name)
}

// ClaimsOf returns the claims of a pod, as NAMESPACE/NAME.
func ClaimsOf(pod *v1.Pod) (claims []string) {
	for _, name := range workload.Claims(pod) {
		claims = append(claims, pod.Namespace+"/"+name)
	}
	return claims
}

// frozenByLocked returns a lock that has frozen a pod, or nil. The caller has locked f.mu.
func (f *Freezer) frozenByLocked(uid types.UID) *claimLock {
	for _, lock := range f.locks {
		if lock.frozen.Has(uid) {
			return lock
		}
	}
	return nil
}

// FrozenSince reports whether a pod is frozen, or has been at any time since start.
func (f *Freezer) FrozenSince(uid types.UID, start time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.frozenByLocked(uid) != nil || f.thawed[uid].After(start)
}

// WaitThawed blocks while a pod is frozen.
func (f *Freezer) WaitThawed(ctx context.Context, uid types.UID) error {
	for {
		f.mu.Lock()
		lock := f.frozenByLocked(uid)
		f.mu.Unlock()
		if lock == nil {
			return nil
		}
		select {
		case <-lock.released:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// WaitForClaims blocks while a claim of the pod is locked. The pod's worker calls it after the pod's cgroup
// exists and before a container starts, so that a lock either blocks the pod here or freezes it.
func (f *Freezer) WaitForClaims(ctx context.Context, pod *v1.Pod) error {
	for _, claim := range ClaimsOf(pod) {
		f.mu.Lock()
		lock := f.locks[claim]
		f.mu.Unlock()
		if lock == nil {
			continue
		}
		select {
		case <-lock.released:
			// Start over, because a claim that was checked earlier may have been locked meanwhile.
			return f.WaitForClaims(ctx, pod)
		case <-ctx.Done():
			return fmt.Errorf("claim %s is being backed up or imported: %w", claim, ctx.Err())
		}
	}
	return nil
}

// Release cancels the locks that have frozen a pod, and returns once the pod is thawed. It is called before
// the pod is terminated.
func (f *Freezer) Release(ctx context.Context, pod *v1.Pod) error {
	f.mu.Lock()
	for _, lock := range f.locks {
		if lock.frozen.Has(pod.UID) {
			lock.cancel(errTerminated(pod))
		}
	}
	f.mu.Unlock()
	return f.WaitThawed(ctx, pod.UID)
}
