package revision

import (
	"iter"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"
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

// movedTags iterates over the tags that both revisions pin, with the digests that only the second has.
func movedTags(from, to *Revision) iter.Seq2[string, string] {
	return func(yield func(tag, digest string) bool) {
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
