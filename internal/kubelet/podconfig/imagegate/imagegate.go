// Package imagegate delays the edit of a static pod until the images that the edit introduces are
// present, so that a slow, failing or mistyped pull does not take the running version down.
//
// Run starts one goroutine per delayed edit, which pulls with backoff until it succeeds or the edit
// is withdrawn. All methods are safe for concurrent use.
package imagegate

import (
	"bytes"
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/pullerror"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// Config configures a Gate.
type Config struct {
	// Pull makes the container's image available to the document's pod, as its pull policy says.
	Pull func(ctx context.Context, d manifest.Document, c *v1.Container) error
	Log  *slog.Logger
}

// A Gate delays the edits of one source.
type Gate struct {
	cfg     Config
	added   notify.Signal // wakes Run
	changed notify.Signal

	mu    sync.Mutex // guards pulls and their mutable fields
	pulls map[manifest.Key]*pull
}

// A pull fetches the new images of one edit.
type pull struct {
	document manifest.Document
	images   []image
	retry    notify.Signal // ends the backoff after a failed attempt

	cancel context.CancelFunc // nil until Run has started the pull
	done   bool
	failed *image // the image that err refers to
	err    error  // the last attempt's error, or nil
}

// New returns a Gate. No image is pulled before Run is called.
func New(cfg Config) *Gate {
	return &Gate{cfg: cfg, added: notify.NewSignal(), changed: notify.NewSignal(), pulls: map[manifest.Key]*pull{}}
}

// Changed fires when Delay may have a new result.
func (g *Gate) Changed() <-chan struct{} { return g.changed }

// Delay returns the keys of the edits that must wait, each with the problem of its last failed pull
// or nil. It never blocks. edits maps each key to the active document and its replacement. It must
// contain all pending edits, because Delay cancels the pulls of any edit that it lacks.
func (g *Gate) Delay(edits map[manifest.Key]manifest.Edit) map[manifest.Key]*manifest.Problem {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.pulls, func(key manifest.Key, p *pull) bool {
		withdrawn := !bytes.Equal(edits[key].New.Written, p.document.Written)
		if withdrawn && p.cancel != nil {
			p.cancel()
		}
		return withdrawn
	})
	delayed := map[manifest.Key]*manifest.Problem{}
	for key, edit := range edits {
		p := g.pulls[key]
		if p == nil {
			images := newImages(edit)
			if len(images) == 0 {
				continue
			}
			p = &pull{document: edit.New, images: images, retry: notify.NewSignal()}
			g.pulls[key] = p
			g.added.Notify()
		}
		switch {
		case p.done: // the edit may be applied
		case p.err != nil:
			delayed[key] = new(edit.New.Problem(manifest.ReasonImageUnavailable, p.failed.field, p.err.Error(),
				"the previous version stays active; correct the image or make it available"))
			delayed[key].Image = p.failed.container.Image
		default: // the pull is in progress
			delayed[key] = nil
		}
	}
	return delayed
}

// Trigger retries failed pulls at once. Call it when images have been imported.
func (g *Gate) Trigger() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.pulls {
		p.retry.Notify()
	}
}

// Run pulls images until ctx is done, and returns nil.
func (g *Gate) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-g.added:
		}
		g.mu.Lock()
		for _, p := range g.pulls {
			if p.cancel == nil {
				pullCtx, cancel := context.WithCancel(ctx)
				p.cancel = cancel
				wg.Go(func() { g.pullAll(pullCtx, p) })
			}
		}
		g.mu.Unlock()
	}
}

// pullAll pulls the images of p one after the other. It retries each until it succeeds or ctx is done.
func (g *Gate) pullAll(ctx context.Context, p *pull) {
	remaining := p.images
	failures := 0
	for len(remaining) > 0 {
		next := &remaining[0]
		g.cfg.Log.Info("fetching the new image before replacing the pod", "pod", p.document.Key.String(), "image", next.container.Image)
		err := g.cfg.Pull(ctx, p.document, &next.container)
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			remaining = remaining[1:]
			failures = 0
		}
		g.mu.Lock()
		p.done = len(remaining) == 0
		p.failed = next
		p.err = err
		g.mu.Unlock()
		g.changed.Notify()
		if err != nil {
			failures++
			select {
			case <-ctx.Done():
				return
			case <-p.retry:
			case <-time.After(pullerror.Backoff(failures, err)):
			}
		}
	}
}
