// Package mirror maintains a mirror pod in the API for each static pod, so that kubectl and other
// clients can see it.
//
// Its inputs are the static and mirror pods (Set) and the UID of the Node, which owns the mirror
// pods. A mirror pod that is deleted or outdated is recreated. An obsolete one is deleted by UID,
// without a grace period, and only after its static pod has terminated. Failures are retried with
// backoff and reported once. A static pod does not depend on its mirror and runs without one.
//
// Run's goroutine makes all API calls and owns the retry state; it stops when the context is done.
// All methods are safe for concurrent use.
package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// errNoNode is returned while the node is not registered.
var errNoNode = errors.New("node is not registered")

// errOutdated is returned after removing an outdated mirror pod that the watch had not shown yet.
// The next attempt creates the new one.
var errOutdated = errors.New("an outdated mirror pod still existed")

// errNoClass is returned when the API server forbids a pod with a RuntimeClass. Usually the class
// is defined in the same manifest and has not been applied yet.
var errNoClass = errors.New("the API server rejects its runtime class")

// maxTransientFailures is how many consecutive errNoNode, errOutdated or errNoClass failures go
// unreported, because they are expected for a short time.
const maxTransientFailures = 7

// Config configures a Manager. Log, Pods, Node and NodeUID are required.
type Config struct {
	Log  *slog.Logger
	Pods func(namespace string) kubeapi.Pods
	Node string // this node's name

	// NodeUID returns the UID of this node, or an error while it is not registered. Call Trigger
	// when that changes.
	NodeUID  func(ctx context.Context) (types.UID, error)
	Recorder record.EventRecorder // nil: no events

	RetryMin time.Duration // initial backoff; default 200 ms, doubled each time
	RetryMax time.Duration // maximum backoff; default 30 s
	Settle   time.Duration // how long the watch may lag before a successful action is repeated; default 30 s
	Timeout  time.Duration // limit on one action; default 10 s
}

func (c Config) withDefaults() Config {
	if c.Recorder == nil {
		c.Recorder = &record.FakeRecorder{} // discards events when it has no channel
	}
	c.RetryMin = cmp.Or(c.RetryMin, 200*time.Millisecond)
	c.RetryMax = cmp.Or(c.RetryMax, 30*time.Second)
	c.Settle = cmp.Or(c.Settle, 30*time.Second)
	c.Timeout = cmp.Or(c.Timeout, 10*time.Second)
	return c
}

// A Manager creates and deletes mirror pods.
type Manager struct {
	cfg  Config
	wake notify.Signal

	mu        sync.Mutex // guards the fields below
	snapshot  snapshot
	triggered bool
	problems  map[string]health.Problem // by namespace/name: why the mirror pod is missing or outdated

	retries  map[string]*retryState // by namespace/name; accessed only by Run
	reported map[string]string      // last reported error by namespace/name; accessed only by Run
}

// A retryState tracks the attempts of the action for one name.
type retryState struct {
	key       string    // identifies the last action; see action.key
	succeeded bool      // the last action succeeded
	notBefore time.Time // earliest time of the next attempt
	failures  int
}

// New returns a Manager. Call Run to start it.
func New(cfg Config) *Manager {
	return &Manager{
		cfg: cfg.withDefaults(), wake: notify.NewSignal(),
		problems: map[string]health.Problem{}, retries: map[string]*retryState{}, reported: map[string]string{},
	}
}

// Set replaces the Manager's input. static contains the desired static pods, terminating the removed
// ones that have not finished yet, and mirrors the mirror pods in the API. prune means that all
// sources have been seen, so any other mirror pod is an orphan. The Manager retains the slices.
func (m *Manager) Set(static, terminating, mirrors []*v1.Pod, prune bool) {
	m.mu.Lock()
	m.snapshot = snapshot{static: static, terminating: terminating, mirrors: mirrors, prune: prune}
	m.mu.Unlock()
	m.wake.Notify()
}

// Trigger retries failed actions immediately, for example after the node was registered.
func (m *Manager) Trigger() {
	m.mu.Lock()
	m.triggered = true
	m.mu.Unlock()
	m.wake.Notify()
}

// Problems returns the static pods whose mirror pod is missing or outdated because of an error.
func (m *Manager) Problems() []health.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.problems))
}

// Run maintains the mirror pods until ctx is done.
func (m *Manager) Run(ctx context.Context) error {
	for {
		timer := time.NewTimer(m.reconcile(ctx))
		select {
		case <-ctx.Done():
			timer.Stop()
			return nil
		case <-m.wake:
		case <-timer.C:
		}
		timer.Stop()
	}
}

// reconcile performs the actions that are due and returns the time until the next one is.
func (m *Manager) reconcile(ctx context.Context) time.Duration {
	m.mu.Lock()
	snapshot := m.snapshot
	triggered := m.triggered
	m.triggered = false
	m.mu.Unlock()

	actions := plan(&snapshot)
	m.drop(actions)
	next := m.cfg.Settle
	for i := range actions {
		if ctx.Err() != nil {
			break
		}
		a := &actions[i]
		p := m.retries[a.name]
		if p == nil || p.key != a.key() {
			p = &retryState{key: a.key()}
			m.retries[a.name] = p
		}
		if triggered && !p.succeeded {
			p.notBefore = time.Time{}
		}
		if wait := time.Until(p.notBefore); wait > 0 {
			next = min(next, wait)
			continue
		}
		next = min(next, m.attempt(ctx, a, p))
	}
	return next
}

// drop forgets the names that need no action.
func (m *Manager) drop(actions []action) {
	hasAction := map[string]bool{}
	for i := range actions {
		hasAction[actions[i].name] = true
	}
	maps.DeleteFunc(m.retries, func(name string, _ *retryState) bool { return !hasAction[name] })
	maps.DeleteFunc(m.reported, func(name, _ string) bool { return !hasAction[name] })
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.problems, func(name string, _ health.Problem) bool { return !hasAction[name] })
}

// attempt performs an action and returns the delay before its name is checked again.
func (m *Manager) attempt(ctx context.Context, a *action, p *retryState) time.Duration {
	callCtx, cancel := context.WithTimeout(ctx, m.cfg.Timeout)
	defer cancel()
	var err error
	if a.create != nil {
		err = m.create(callCtx, a.create)
	} else {
		err = m.remove(callCtx, a.remove)
	}
	if err != nil && ctx.Err() != nil {
		return m.cfg.RetryMax // the Manager is stopping, so the error is not reported
	}

	delay := m.cfg.Settle
	if err != nil {
		p.failures++
		delay = retry.JitteredBackoff(p.failures, m.cfg.RetryMin, m.cfg.RetryMax)
	} else {
		p.failures = 0
	}

	p.succeeded = err == nil
	p.notBefore = time.Now().Add(delay)
	transient := errors.Is(err, errNoNode) || errors.Is(err, errOutdated) || errors.Is(err, errNoClass)
	if !transient || p.failures > maxTransientFailures {
		m.setProblem(a, err)
		m.report(a, err)
	}
	return delay
}

func (m *Manager) setProblem(a *action, err error) {
	name := a.name
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		delete(m.problems, name)
		return
	}
	since := time.Now()
	if before, ok := m.problems[name]; ok {
		since = before.Since
	}
	m.problems[name] = health.Problem{
		Code:     health.MirrorPodFailed,
		Severity: health.Error,
		Object:   health.ParseObject("Pod " + name),
		Message:  "cannot sync mirror pod: " + err.Error(),
		Hint:     remedy(a, err),
		Since:    since,
	}
}

// remedy returns the remedy for a failed action, or "" if the error has its own or needs none.
func remedy(a *action, err error) shellword.Remedy {
	switch {
	case a.create == nil, errors.Is(err, errNoNode):
		return ""
	case apierrors.IsNotFound(err):
		return shellword.Remedyf("create the Namespace %s, or change the pod's metadata.namespace", a.create.Namespace)
	case !apierrors.IsForbidden(err) && !apierrors.IsInvalid(err):
		return ""
	case strings.Contains(err.Error(), "no PriorityClass"):
		return shellword.Remedyf("create the PriorityClass %s, or remove the pod's spec.priorityClassName", a.create.Spec.PriorityClassName)
	default:
		return "change the pod's manifest so that the API accepts it, or create the object that the message names; the pod runs meanwhile"
	}
}

// report logs a failure and emits its event, unless it repeats the previous one.
func (m *Manager) report(a *action, err error) {
	if err == nil {
		delete(m.reported, a.name)
		return
	}
	if err.Error() == m.reported[a.name] {
		return
	}
	m.reported[a.name] = err.Error()
	m.cfg.Log.Warn("cannot sync mirror pod; retrying", "pod", a.name, "err", err)
	if a.create != nil {
		m.cfg.Recorder.Eventf(a.create, v1.EventTypeWarning, reason.FailedMirrorPod, "Cannot create mirror pod: %v", err)
	}
}

func (m *Manager) create(ctx context.Context, pod *v1.Pod) error {
	uid, err := m.cfg.NodeUID(ctx)
	if err != nil {
		return fmt.Errorf("%w: %s: %w", errNoNode, m.cfg.Node, err)
	}
	pods := m.cfg.Pods(pod.Namespace)
	mirror := staticpod.MirrorOf(pod, m.cfg.Node, uid)
	_, err = pods.Create(ctx, mirror, metav1.CreateOptions{})
	if apierrors.IsForbidden(err) && (mirror.Spec.Priority != nil || mirror.Spec.PreemptionPolicy != nil) {
		// Admission rejects values that differ from those of the pod's class, and otherwise fills them in. The static pod
		// retains its own.
		mirror.Spec.Priority = nil
		mirror.Spec.PreemptionPolicy = nil
		_, err = pods.Create(ctx, mirror, metav1.CreateOptions{})
	}
	if err == nil {
		m.cfg.Log.Info("created mirror pod", "pod", fullName(pod), "podUID", pod.UID)
		return nil
	}
	if apierrors.IsForbidden(err) && pod.Spec.RuntimeClassName != nil {
		return fmt.Errorf("%w: create mirror pod: %w", errNoClass, err)
	}

	if !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("create mirror pod: %w", err)
	}
	// The watch has not shown the existing pod yet, and may never: read it.
	existing, err := pods.Get(ctx, pod.Name, metav1.GetOptions{})
	switch {
	case err != nil:
		return fmt.Errorf("read mirror pod: %w", err)
	case staticpod.Mirrors(existing, pod):
		return nil
	case !staticpod.IsMirror(existing):
		return errors.New("a pod with this name exists in the API and is not a mirror pod; delete it or rename the static pod")
	}

	if err := m.remove(ctx, existing); err != nil {
		return err
	}
	return errOutdated
}

func (m *Manager) remove(ctx context.Context, mirror *v1.Pod) error {
	err := m.cfg.Pods(mirror.Namespace).Delete(ctx, mirror.Name, metav1.DeleteOptions{
		GracePeriodSeconds: new(int64(0)),
		Preconditions:      metav1.NewUIDPreconditions(string(mirror.UID)),
	})
	switch {
	case err == nil:
		m.cfg.Log.Info("removed mirror pod", "pod", fullName(mirror), "podUID", mirror.UID)
	case apierrors.IsNotFound(err), apierrors.IsConflict(err):
		// The mirror pod was already deleted or replaced.
	default:
		return fmt.Errorf("delete mirror pod: %w", err)
	}
	return nil
}
