package imagegc

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// A history is the state of an image that is carried from one scan to the next.
type history struct {
	detected    time.Time // when first seen
	lastUsed    time.Time // when last seen in use; zero if never
	preexisting bool      // it was found by the first scan, so its true age is unknown
}

// A candidate is an image that no pod uses.
type candidate struct {
	history
	id   string
	refs []string // the ID, tags and digests
	size int64
}

// A view is the result of one scan.
type view struct {
	images   []*runtimeapi.Image
	retained sets.Set[string] // IDs and names of images that are in use or desired
	at       time.Time
}

// survey returns the updated history of each image by ID, and drops the history of deleted images. It
// also returns the unused images in upstream's order: least recently used first. old is nil
// for the first scan.
func survey(old map[string]history, v view) (records map[string]history, candidates []candidate) {
	records = make(map[string]history, len(v.images))
	for _, image := range v.images {
		r, known := old[image.GetId()]
		if !known {
			r = history{detected: v.at, preexisting: old == nil}
		}
		retained := v.retains(image)
		if retained {
			r.lastUsed = v.at
		}
		records[image.GetId()] = r
		if !retained && !image.GetPinned() {
			refs := slices.Concat([]string{image.GetId()}, image.GetRepoTags(), image.GetRepoDigests())
			candidates = append(candidates, candidate{history: r, id: image.GetId(), refs: refs, size: int64(image.GetSize())})
		}
	}
	slices.SortFunc(candidates, func(a, b candidate) int {
		return cmp.Or(a.lastUsed.Compare(b.lastUsed), a.detected.Compare(b.detected), cmp.Compare(a.id, b.id))
	})
	return records, candidates
}

// retains reports whether an image is in use or desired under any of its names.
func (v view) retains(image *runtimeapi.Image) bool {
	return v.retained.Has(image.GetId()) || v.retained.HasAny(image.GetRepoTags()...) || v.retained.HasAny(image.GetRepoDigests()...)
}

// tooOld separates the candidates unused for longer than maxAge from the rest. Age counts from the
// last use, or else from detection. (Upstream treats a never-used image as infinitely old, even if
// it has just arrived.)
func tooOld(candidates []candidate, maxAge time.Duration, now time.Time) (old, rest []candidate) {
	if maxAge == 0 {
		return nil, candidates
	}
	for _, c := range candidates {
		if now.Sub(c.detected) > maxAge && now.Sub(c.lastUsed) > maxAge {
			old = append(old, c)
		} else {
			rest = append(rest, c)
		}
	}
	return old, rest
}

// removable returns the candidates that are at least minAge old.
//
// The default minimum age only protects a pull until its container starts, and must not delay the recovery from a
// full disk. So a preexisting image starts with that age. A longer minimum age is the operator's wish.
func removable(candidates []candidate, minAge time.Duration, now time.Time) []candidate {
	return slices.DeleteFunc(slices.Clone(candidates), func(c candidate) bool {
		age := now.Sub(c.detected)
		if c.preexisting {
			age += DefaultPolicy().MinAge
		}
		return age < minAge
	})
}
