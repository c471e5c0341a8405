package editguard

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// The backoff of a failed pull, which matches the kubelet's backoff for a container's image.
const minPullBackoff, maxPullBackoff = 2 * time.Second, 5 * time.Minute

// A pull fetches the images of one edit.
type pull struct {
	// digest identifies the version of the file that last needed the images.
	digest string
	images []string

	// These belong to the running attempt, and are nil between attempts.
	cancel context.CancelFunc
	result chan *manifest.Problem

	done bool
	// problem is why the last attempt has failed, or nil.
	problem   *manifest.Problem
	failures  int
	notBefore time.Time
}

// stop cancels the running attempt. p may be nil.
func (p *pull) stop() {
	if p != nil && p.cancel != nil {
		p.cancel()
	}
}

// hasImages reports whether the images of an edit are on the node. If not, it pulls them in the
// background, and records how that is going.
func (r *round) hasImages(ctx context.Context, pending *pendingEdit, images []rollout.Image) bool {
	names := make([]string, len(images))
	for i, image := range images {
		names[i] = image.Container.Image
	}

	if pending.pull == nil || !slices.Equal(pending.pull.images, names) {
		pending.pull.stop()
		pending.pull = &pull{images: names}
	}

	p := pending.pull
	if p.digest != pending.Digest { // the edit may have corrected the credentials
		p.digest = pending.Digest
		p.notBefore = time.Time{}
	}

	p.collect()
	if p.done {
		return true
	}

	backoff := time.Until(p.notBefore)
	switch {
	case p.result != nil:
		// An attempt is running.
	case backoff > 0:
		r.wakeAfter(backoff)
	default:
		r.startPull(ctx, p, images)
	}

	quietFor := quietTime - time.Since(pending.since)
	switch {
	case p.problem != nil:
		pending.addProblems(*p.problem)
	case quietFor > 0:
		r.wakeAfter(quietFor)
	default:
		first := images[0]
		pending.warnings = append(pending.warnings, first.Document.Warning(health.ManifestNotApplied, first.Field,
			"the edit waits until its images have been pulled", "the last good version stays active meanwhile"))
	}
	return false
}

// collect records the result of the running attempt, if it has ended.
func (p *pull) collect() {
	select {
	case p.problem = <-p.result:
	default:
		return
	}
	p.cancel()
	p.cancel = nil
	p.result = nil
	p.done = p.problem == nil
	p.failures++
	p.notBefore = time.Now().Add(retry.Backoff(p.failures, minPullBackoff, maxPullBackoff))
}

func (c *Controller) startPull(ctx context.Context, p *pull, images []rollout.Image) {
	c.cfg.Log.Info("fetching the new images before applying an edit", "file", images[0].Document.File, "images", p.images)
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan *manifest.Problem, 1) // buffered, because an abandoned attempt has no receiver
	p.cancel = cancel
	p.result = result
	c.running.Go(func() {
		result <- c.cfg.Cluster.Pull(ctx, images)
		c.wake.Notify()
	})
}

// retryPulls ends the backoff of all pulls.
func (c *Controller) retryPulls() {
	for _, rec := range c.records {
		for _, pending := range []*pendingEdit{rec.Pending, rec.pendingRollback} {
			if pending != nil && pending.pull != nil {
				pending.pull.notBefore = time.Time{}
				pending.pull.failures = 0
			}
		}
	}
}
