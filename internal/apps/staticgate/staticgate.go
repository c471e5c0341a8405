// Package staticgate applies the rule of package datacheck to the edits of static pods, which belong to no revision.
// The reader of the manifests keeps the previous version of a pod active while the [Gate] delays its edit.
//
// Run starts one goroutine for each such edit, which repeats the check until it passes or the edit is withdrawn.
package staticgate

import (
	"bytes"
	"context"
	"maps"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	checkInterval = 5 * time.Second
	// firstTimeout bounds the wait of the first Delay. The previous version of a pod starts after that.
	firstTimeout = 20 * time.Second
)

// A gate delays edits; see [Gate.Delay].
type gate interface {
	Delay(edits map[manifest.Key]manifest.Edit) map[manifest.Key]*manifest.Problem
	Changed() <-chan struct{}
}

// Config configures a Gate. All fields are required.
type Config struct {
	// Inner delays edits for other reasons. Data is checked only after those, because a pull may take hours.
	Inner gate
	// Check is [datacheck.Checker.Check].
	Check func(context.Context, rollout.Edit, datacheck.History) (datacheck.Result, error)
	// Inspect reports whether a static pod may have a running container, and returns its data in VOLUMEs.
	Inspect func(context.Context, manifest.Document) (mayRun bool, _ []datacheck.ImageData)
}

// A Gate delays the edits that would start a static pod without its data. It is safe for concurrent use.
type Gate struct {
	cfg            Config
	added, changed notify.Signal

	mu     sync.Mutex // guards the fields below, and the mutable fields of the checks
	checks map[manifest.Key]*check
	// hasDelayed is set by the first Delay. Until that returns, the kubelet has no manifest, and starts no pod.
	hasDelayed bool
}

type check struct {
	edit    manifest.Edit
	isFirst bool
	// decided is closed after the first attempt.
	decided chan struct{}

	cancel  context.CancelFunc // nil until Run has started the check
	passed  bool
	problem *manifest.Problem
}

// New returns a Gate. No edit of a static pod passes before Run is called.
func New(cfg Config) *Gate {
	return &Gate{cfg: cfg, added: notify.NewSignal(), changed: notify.NewSignal(), checks: map[manifest.Key]*check{}}
}

// Changed fires when Delay may have a new result.
func (g *Gate) Changed() <-chan struct{} { return g.changed }

// Delay returns the keys of the edits that must wait, each with its problem or nil. edits must be all pending edits.
// Only the first call blocks: the owner may have moved the data while the node was down, and the previous version
// must not start in that case.
func (g *Gate) Delay(edits map[manifest.Key]manifest.Edit) map[manifest.Key]*manifest.Problem {
	delayed := g.cfg.Inner.Delay(edits)
	edits = maps.Clone(edits)
	maps.DeleteFunc(edits, func(key manifest.Key, e manifest.Edit) bool {
		_, isDelayed := delayed[key]
		return isDelayed || !rollout.IsStaticPod(key) || rollout.SkipsPreflight([]manifest.Document{e.New})
	})

	timeout := time.Now().Add(firstTimeout)
	for _, k := range g.update(edits) {
		select {
		case <-k.decided:
		case <-time.After(time.Until(timeout)):
		}
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	for key, k := range g.checks {
		k.isFirst = false
		if !k.passed {
			delayed[key] = k.problem
		}
	}
	return delayed
}

// update gives each edit a check, and returns the checks for which Delay waits.
func (g *Gate) update(edits map[manifest.Key]manifest.Edit) (awaited []*check) {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.checks, func(key manifest.Key, k *check) bool {
		isWithdrawn := !bytes.Equal(edits[key].New.Written, k.edit.New.Written) || !bytes.Equal(edits[key].Old.Written, k.edit.Old.Written)
		if isWithdrawn && k.cancel != nil {
			k.cancel()
		}
		return isWithdrawn
	})

	for key, edit := range edits {
		if g.checks[key] == nil {
			g.checks[key] = &check{edit: edit, isFirst: !g.hasDelayed, decided: make(chan struct{})}
			g.added.Notify()
		}
		if !g.hasDelayed {
			awaited = append(awaited, g.checks[key])
		}
	}
	g.hasDelayed = true
	return awaited
}

// Run checks the edits until ctx is done, and returns nil.
func (g *Gate) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-g.added:
		case <-g.cfg.Inner.Changed():
			g.changed.Notify()
		}

		g.mu.Lock()
		for _, k := range g.checks {
			if k.cancel == nil {
				ctx, cancel := context.WithCancel(ctx)
				k.cancel = cancel
				running.Go(func() { g.repeat(ctx, k) })
			}
		}
		g.mu.Unlock()
	}
}

// repeat makes attempts at a check until it passes, or ctx is done.
func (g *Gate) repeat(ctx context.Context, k *check) {
	edit := rollout.Edit{Before: []manifest.Document{k.edit.Old}, After: []manifest.Document{k.edit.New}}
	history := datacheck.History{WithoutData: rollout.HasNewValue(rollout.WithoutDataAnnotation, edit.After, edit.Before)}
	decide := sync.OnceFunc(func() { close(k.decided) })
	defer decide()

	for {
		var mayRun bool
		mayRun, history.ImageData = g.cfg.Inspect(ctx, k.edit.Old)
		history.Down = nil
		if !mayRun && g.isFirst(k) {
			history.Down = []manifest.Key{k.edit.Old.Key}
		}
		found, err := g.cfg.Check(ctx, edit, history)
		history.Earlier = found.Comparisons
		if ctx.Err() != nil {
			return
		}

		var problem *manifest.Problem
		if err != nil {
			problem = new(k.edit.New.Problem(manifest.ReasonNotApplied, "", "cannot check its data: "+err.Error(), "the previous version stays active; retrying"))
		} else if len(found.Problems) > 0 {
			problem = &found.Problems[0]
		}
		if g.conclude(k, problem, len(history.Down) > 0) {
			return
		}
		decide()
		if !retry.Sleep(ctx, checkInterval) {
			return
		}
	}
}

func (g *Gate) isFirst(k *check) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return k.isFirst
}

// conclude records the result of an attempt, and reports whether the check has passed. An attempt that has counted on
// the pod being down is void if Delay has stopped waiting for it.
func (g *Gate) conclude(k *check, problem *manifest.Problem, wasDown bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	passed := problem == nil && (k.isFirst || !wasDown)
	if passed || (problem != nil && (k.problem == nil || *k.problem != *problem)) {
		g.changed.Notify()
	}
	k.passed, k.problem = passed, problem
	return passed
}
