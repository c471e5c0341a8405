package apps

import (
	"context"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// An edit is inherited if it was pending when the node was upgraded from 0.6.0 or earlier. Those releases held more
// edits of volumes, replicas and ports, and did not record which. The owner may have forgotten such an edit, so the
// upgrade must not apply it. The store has the digests of the inherited sources, and any change of the files ends that.

// reviewInherited finds the inherited edits after an upgrade, and forgets those whose files have changed.
func (c *Controller) reviewInherited(ctx context.Context) error {
	digests, known := c.store.Inherited()
	if known && len(digests) == 0 {
		return nil
	}

	var pending []string
	for _, a := range c.sorted() {
		if err := c.readSource(ctx, a); err != nil {
			return err
		}
		if a.desired != nil && (known || c.mayBeInherited(a)) {
			pending = append(pending, a.desired.Digest())
		}
	}
	switch {
	case !known:
		c.store.SetInherited(pending)
	case c.input.prune && !c.locked: // otherwise some files may be missing from the input
		c.store.SetInherited(sets.List(sets.New(digests...).Intersection(sets.New(pending...))))
	}
	return nil
}

// mayBeInherited reports whether the earlier release may have been holding the source of an application. Whether
// it could hold an edit of a running application shows only once the charts are rendered, so package preflight decides that.
func (c *Controller) mayBeInherited(a *application) bool {
	docs := a.desired.Documents
	switch {
	case a.run == stopped, rollout.SkipsPreflight(docs):
		return false
	case a.Active != nil:
		return a.Change(revision.Facts{Source: a.desired.Digest()}) == revision.Edited
	}

	// A first revision was held if it was a copy, which needs the chart or the data of another application.
	sharesChart := slices.ContainsFunc(c.sorted(), func(other *application) bool {
		return other != a && helmchart.ShareChart(other.documents(), docs)
	})
	return sharesChart || slices.ContainsFunc(docs, func(d manifest.Document) bool {
		pod, _ := d.Pod()
		return rollout.IsLongRunning(d.Key) && pod != nil && slices.ContainsFunc(poddata.Written(d.Key.Namespace, &pod.Spec), func(l poddata.Location) bool {
			claim, _, _ := l.Claim()
			_, isOwn := rollout.Find(docs, manifest.Key{Kind: "PersistentVolumeClaim", Namespace: claim.Namespace, Name: claim.Name})
			return !isOwn
		})
	})
}

func (c *Controller) isInherited(source string) bool {
	digests, _ := c.store.Inherited()
	return slices.Contains(digests, source)
}
