package revision

import (
	"iter"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
)

// RejectImages records the digests that a return from one revision to another gives up. The digests of the
// restored revision are no longer rejected.
func (r *Record) RejectImages(left, restored *Revision) {
	for tag, digest := range movedTags(restored, left) {
		digests := sets.New(r.RejectedImages[tag]...).Insert(digest).Delete(restored.Pins.Of(tag)...)
		r.setRejected(tag, sets.List(digests))
	}
}

// setRejected replaces the map, which running checks share.
func (r *Record) setRejected(tag string, digests []string) {
	r.RejectedImages = maps.Collect(maps.All(r.RejectedImages))
	r.RejectedImages[tag] = digests
	if len(digests) == 0 {
		delete(r.RejectedImages, tag)
	}
}

// ChartTag returns the key of a release in [Record.RejectedImages].
func ChartTag(release string) string { return "chart " + release }

// movedTags iterates over the tags that both revisions pin, with the digests that only the second has. It includes
// the versions of charts that only the second pins.
func movedTags(from, to *Revision) iter.Seq2[string, string] {
	return func(yield func(tag, digest string) bool) {
		for release, digest := range to.Charts {
			_, old := helmchart.SplitPin(from.Charts[release])
			if _, version := helmchart.SplitPin(digest); version != "" && version != old && !yield(ChartTag(release), version) {
				return
			}
		}
		for _, digests := range to.Pins {
			for tag, digest := range digests {
				old := from.Pins.Of(tag)
				if len(old) > 0 && !slices.Contains(old, digest) && !yield(tag, digest) {
					return
				}
			}
		}
	}
}
