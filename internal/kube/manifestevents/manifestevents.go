// Package manifestevents publishes the problems of manifests as events of the Node.
package manifestevents

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Event reasons.
const (
	// ReasonInvalid reports a file or document that cannot be decoded.
	ReasonInvalid = "InvalidManifest"
	// ReasonFailedValidation is upstream's reason for an object that is invalid, a duplicate, or
	// rejected by this node.
	ReasonFailedValidation = "FailedValidation"
	// ReasonHealed reports a resolved problem.
	ReasonHealed = "ManifestHealed"
	// ReasonImageArchive and ReasonImageArchiveHealed are the equivalents for image archives.
	ReasonImageArchive       = "InvalidImageArchive"
	ReasonImageArchiveHealed = "ImageArchiveHealed"
)

const (
	component  = "holdfast"
	maxMessage = 1024 // bytes; the API server's limit
)

// eventClient is the part of client-go's CoreV1().Events(namespace) that a Recorder uses.
type eventClient interface {
	Create(ctx context.Context, event *corev1.Event, opts metav1.CreateOptions) (*corev1.Event, error)
}

// Config configures a Recorder.
type Config struct {
	// Node is the name of the node that the events refer to.
	Node string
	// Events is the client for the namespace "default", where upstream puts node events.
	Events eventClient
	// Retry is the delay after a failed write. The default is 5 s.
	Retry time.Duration
	// Log receives write errors.
	Log *slog.Logger
}

// A Recorder publishes manifest problems as node events: a Warning when a problem appears and a
// Normal event when it is resolved. A failed write is retried unless its problem has been resolved
// in the meantime. Run is its only goroutine.
type Recorder struct {
	cfg  Config
	wake chan struct{} // capacity 1; signals changed problems

	mu struct {
		sync.Mutex
		current map[string][]manifest.Problem // by source
	}

	// reported contains, by identity, the problems for which a Warning has been written.
	reported map[string]manifest.Problem
	// count is the number of attempts to write an event. It makes the names of events unique.
	count int
}

// New returns a Recorder. It starts nothing.
func New(cfg Config) *Recorder {
	if cfg.Retry == 0 {
		cfg.Retry = 5 * time.Second
	}
	r := &Recorder{cfg: cfg, wake: make(chan struct{}, 1), reported: map[string]manifest.Problem{}}
	r.mu.current = map[string][]manifest.Problem{}
	return r
}

// Update replaces the problems of one source. It never blocks.
func (r *Recorder) Update(source string, problems []manifest.Problem) {
	r.mu.Lock()
	r.mu.current[source] = problems
	r.mu.Unlock()
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// current returns the problems of all sources by identity.
func (r *Recorder) current() map[string]manifest.Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := map[string]manifest.Problem{}
	for _, problems := range r.mu.current {
		for _, problem := range problems {
			all[manifest.Identity(problem).String()] = problem
		}
	}
	return all
}

// Run writes events until ctx is done and then returns nil.
func (r *Recorder) Run(ctx context.Context) error {
	failing := false
	for {
		err := r.write(ctx)
		var again <-chan time.Time
		if err != nil {
			again = time.After(r.cfg.Retry)
		}
		isNewFailure := err != nil && !failing
		if isNewFailure && ctx.Err() == nil {
			r.cfg.Log.Warn("cannot write manifest events", "err", err)
		}
		failing = err != nil
		select {
		case <-ctx.Done():
			return nil
		case <-r.wake:
		case <-again:
		}
	}
}

// write writes the pending events and stops at the first retriable error.
func (r *Recorder) write(ctx context.Context) error {
	current := r.current()
	for _, id := range slices.Sorted(maps.Keys(current)) {
		if _, ok := r.reported[id]; ok {
			continue
		}
		problem := current[id]
		if err := r.create(ctx, corev1.EventTypeWarning, reasonOf(problem), problem.String()); err != nil {
			return err
		}
		r.reported[id] = problem
	}

	for _, id := range slices.Sorted(maps.Keys(r.reported)) {
		if _, ok := current[id]; ok {
			continue
		}
		problem := r.reported[id]
		if err := r.create(ctx, corev1.EventTypeNormal, healedReasonOf(problem), "resolved: "+problem.String()); err != nil {
			return err
		}
		delete(r.reported, id)
	}
	return nil
}

func reasonOf(problem manifest.Problem) string {
	switch problem.Reason {
	case manifest.ReasonDuplicate, manifest.ReasonRejected, manifest.ReasonNotApplied, manifest.ReasonInvalid, manifest.ReasonHelm:
		return ReasonFailedValidation
	case manifest.ReasonImageArchive:
		return ReasonImageArchive
	default:
		return ReasonInvalid
	}
}

func healedReasonOf(problem manifest.Problem) string {
	if problem.Reason == manifest.ReasonImageArchive {
		return ReasonImageArchiveHealed
	}
	return ReasonHealed
}

// create writes one event. It logs and drops an event that the API server can never accept.
func (r *Recorder) create(ctx context.Context, kind, reason, message string) error {
	now := metav1.Now()
	r.count++
	event := &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: metav1.NamespaceDefault,
			// Upstream's naming scheme, with a counter to separate simultaneous events.
			Name: fmt.Sprintf("%s.%x.%d", r.cfg.Node, now.UnixNano(), r.count),
		},
		InvolvedObject: corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: r.cfg.Node, UID: types.UID(r.cfg.Node)},
		Type:           kind,
		Reason:         reason,
		Message:        truncate(message),
		Source:         corev1.EventSource{Component: component, Host: r.cfg.Node},
		FirstTimestamp: now,
		LastTimestamp:  now,
		Count:          1,
	}

	_, err := r.cfg.Events.Create(ctx, event, metav1.CreateOptions{})
	if apierrors.IsInvalid(err) || apierrors.IsForbidden(err) {
		r.cfg.Log.Error("dropping a manifest event that the API server rejects", "err", err)
		return nil
	}
	return err
}

// truncate shortens a message to the size limit of an event.
func truncate(message string) string {
	if len(message) <= maxMessage {
		return message
	}
	const mark = "…"
	end := maxMessage - len(mark)
	for end > 0 && !utf8.RuneStart(message[end]) {
		end-- // do not split a UTF-8 sequence
	}
	return message[:end] + mark
}
