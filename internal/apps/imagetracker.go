package apps

import (
	"slices"
	"sync"

	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// An imageTracker knows which images the checks and commands of each application are waiting for, and which images
// have been imported since the last round. Its zero value is ready, and it is safe for concurrent use.
type imageTracker struct {
	mu       sync.Mutex // guards the fields below
	awaited  []*awaitedImage
	imported []string
}

type awaitedImage struct{ application, ref string }

// await records that an application waits for the image of a request, until done is called.
func (t *imageTracker) await(application string, r pinning.Request) (done func()) {
	entry := &awaitedImage{application: application, ref: r.Container.Image}
	if r.Digest != "" {
		entry.ref = imagepin.Reference(entry.ref, r.Digest)
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.awaited = append(t.awaited, entry)
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.awaited = slices.DeleteFunc(t.awaited, func(other *awaitedImage) bool { return other == entry })
	}
}

// awaits reports whether an application waits for an image that matches.
func (t *imageTracker) awaits(application string, matches func(ref string) bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.awaited, func(entry *awaitedImage) bool { return entry.application == application && matches(entry.ref) })
}

// attribute adds to each download the applications that need its image for their next or their applied revision.
func (t *imageTracker) attribute(downloads control.Downloads, apps []control.Application) {
	for i, d := range downloads {
		for _, app := range apps {
			isApplied := func(r control.Revision) bool {
				return r.Number == app.Revision && slices.ContainsFunc(r.Images, d.IsOf)
			}
			if t.awaits(app.Name, d.IsOf) || slices.ContainsFunc(app.History, isApplied) {
				downloads[i].Applications = append(downloads[i].Applications, app.Name)
			}
		}
	}
}

func (t *imageTracker) addImported(refs []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.imported = append(t.imported, refs...)
}

// takeImported returns the images that have been imported since the last call.
func (t *imageTracker) takeImported() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	refs := t.imported
	t.imported = nil
	return refs
}
