package apps

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// Downloads returns the node's downloads, each with the applications that need its image for their next or
// their applied revision. It never blocks, and is safe for concurrent use.
func (c *Controller) Downloads() control.Downloads {
	if c.cfg.Cluster.Downloads == nil {
		return nil
	}
	downloads := c.cfg.Cluster.Downloads()
	c.images.attribute(downloads, c.Applications())
	return downloads
}

// resolve is [pinning.Pinner.Resolve] for the application of a plan.
func (c *Controller) resolve(ctx context.Context, p *plan, r pinning.Request) (digest string, err error) {
	defer c.images.await(p.application, r)()
	return c.cfg.Pins.Resolve(ctx, r)
}

// prefetch downloads images whose absence holds no change, so that no deadline runs meanwhile. It stops at the
// first failure, which the pods then meet and report themselves.
func (c *Controller) prefetch(ctx context.Context, p *plan, images []rollout.Image) {
	for _, image := range images {
		request, err := c.request(ctx, p, image)
		if err == nil {
			_, err = c.resolve(ctx, p, request)
		}
		if err != nil {
			c.cfg.Log.Debug("cannot pull an image in advance", "name", p.application, "image", image.Container.Image, "err", err)
			return
		}
	}
}

// followDownloads passes the progress of an application's downloads to its running checks. It polls, because no event
// reports that a download has begun.
func (c *Controller) followDownloads(a *application) {
	for _, k := range a.checks() {
		if k.running == nil {
			continue
		}
		own := c.Downloads().For(a.name)
		k.lacksImage = k.lacksImage || slices.ContainsFunc(own, func(d control.Download) bool { return c.images.awaits(a.name, d.IsOf) })
		if k == a.forward {
			a.noteDownloads(own)
		}
		a.wakeAt(time.Now().Add(rollout.PollInterval))
	}
}

// noteDownloads updates the running check of the pending change.
func (a *application) noteDownloads(own control.Downloads) {
	k := a.forward
	if own.Arriving() {
		k.result.problems = nil // this attempt has got past the problems of the attempt before
	}
	// The active revision may start, or restart, while the change only waits for its images.
	if a.Active != nil && (a.run == confirming || (a.request != nil && !a.request.admitted)) {
		k.isDownloading = k.movesNoData.Load() && len(own) > 0
	}
}
