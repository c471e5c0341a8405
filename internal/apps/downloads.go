package apps

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// awaitedImages are the images that the checks and commands are pulling. It is safe for concurrent use.
type awaitedImages struct {
	mu      sync.Mutex // guards the field below
	entries []*awaitedImage
}

type awaitedImage struct{ application, ref string }

// add records that an application waits for the image of a request, until done is called.
func (w *awaitedImages) add(application string, r pinning.Request) (done func()) {
	entry := &awaitedImage{application: application, ref: r.Container.Image}
	if r.Digest != "" {
		entry.ref = imagepin.Reference(entry.ref, r.Digest)
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.entries = append(w.entries, entry)
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.entries = slices.DeleteFunc(w.entries, func(other *awaitedImage) bool { return other == entry })
	}
}

func (w *awaitedImages) of(application string) (refs []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, entry := range w.entries {
		if entry.application == application {
			refs = append(refs, entry.ref)
		}
	}
	return refs
}

// Downloads returns the node's downloads, each with the applications that need its image for their next or
// their applied revision. It never blocks, and is safe for concurrent use.
func (c *Controller) Downloads() control.Downloads {
	if c.cfg.Cluster.Downloads == nil {
		return nil
	}
	downloads := c.cfg.Cluster.Downloads()
	for i, d := range downloads {
		for _, app := range c.Applications() {
			isApplied := func(r control.Revision) bool {
				return r.Number == app.Revision && slices.ContainsFunc(r.Images, d.IsOf)
			}
			if slices.ContainsFunc(c.awaited.of(app.Name), d.IsOf) || slices.ContainsFunc(app.History, isApplied) {
				downloads[i].Applications = append(downloads[i].Applications, app.Name)
			}
		}
	}
	return downloads
}

// resolve is [pinning.Pinner.Resolve] for the application of a plan.
func (c *Controller) resolve(ctx context.Context, p *plan, r pinning.Request) (digest string, err error) {
	defer c.awaited.add(p.application, r)()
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

// noteDownload ends the hold of a change once bytes arrive for its running attempt, which has thus got past
// the problems of the attempt before.
func (c *Controller) noteDownload(a *application) {
	k := a.forward
	if k.state() != revision.CheckRunning || len(k.result.problems) == 0 {
		return
	}
	if c.Downloads().For(a.name).Arriving() {
		k.result.problems = nil
	} else {
		c.wakeAt(time.Now().Add(rollout.PollInterval))
	}
}

// noteMissingImages sets [check.lacksImage]. It polls, because no event tells when a download begins.
func (c *Controller) noteMissingImages(a *application) {
	for _, k := range a.checks() {
		if k.running != nil && !k.lacksImage && c.cfg.Cluster.Downloads != nil {
			awaited := c.awaited.of(a.name)
			k.lacksImage = slices.ContainsFunc(c.cfg.Cluster.Downloads(), func(d control.Download) bool { return slices.ContainsFunc(awaited, d.IsOf) })
			c.wakeAt(time.Now().Add(rollout.PollInterval))
		}
	}
}

// releaseDuringDownload lets the active revision start, or restart, while the pending change only waits for its images.
func (c *Controller) releaseDuringDownload(a *application) {
	k := a.forward
	isAwaited := a.Active != nil && (a.run == confirming || (a.request != nil && !a.request.admitted))
	if !isAwaited || k.state() != revision.CheckRunning {
		return
	}
	k.isDownloading = k.movesNoData.Load() && len(c.Downloads().For(a.name)) > 0
	if !k.isDownloading {
		c.wakeAt(time.Now().Add(rollout.PollInterval))
	}
}
