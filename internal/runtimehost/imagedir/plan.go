package imagedir

import (
	"maps"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// A stamp identifies a version of a file without reading it.
type stamp struct {
	Size    int64     `json:"size"` // bytes
	ModTime time.Time `json:"modTime"`
}

func (s stamp) same(o stamp) bool { return s.Size == o.Size && s.ModTime.Equal(o.ModTime) }

// A fileState is the current state of a file in the directory.
type fileState struct {
	stamp
	since    time.Time // when this stamp was first seen
	unusable bool      // the file can never be imported
	// inherited is set if this version of the file is older than the state file.
	inherited bool
	// failures counts the consecutive failed imports of this version.
	failures int
	// retryAt is when a failed import is retried. If it is zero, the file must change first.
	retryAt time.Time
}

// A record describes an imported archive, whose images are pinned.
type record struct {
	stamp
	Images []image `json:"images"`
	// Digests is set if the images can also be found by digest. Releases 0.1.0 and 0.2.0 imported images
	// without their digest references.
	Digests bool `json:"digests,omitempty"`

	missingSince time.Time // when the file was first found missing; zero if it is present
}

// An image is an image that an archive provided.
type image struct {
	Ref string `json:"ref"`
	ID  string `json:"id"`
}

// A step is one action on one file.
type step struct {
	file string
	verb verb
}

type verb string

const (
	load   verb = "load"   // import the file
	forget verb = "forget" // unpin the images of a removed file
	check  verb = "check"  // verify that the images are present and pinned
)

// plan decides what to do next:
//
//   - An imported file that is unchanged is checked once per checkPeriod.
//   - Any other file is imported once it has been unchanged for the settle time.
//   - A failed import is retried when the file changes or its backoff expires.
//   - A file that stays missing for the settle time is forgotten.
//
// Steps are sorted by file, with forget steps first so that their image names become available to
// other archives. checked is the time of the last check. next is when to plan again, or zero if
// nothing is scheduled.
func plan(now time.Time, files map[string]fileState, records map[string]record, checked time.Time) (steps []step, next time.Time) {
	due := func(file string, verb verb, at time.Time) {
		if at.After(now) {
			if next.IsZero() || at.Before(next) {
				next = at
			}
			return
		}
		steps = append(steps, step{file, verb})
	}
	for _, file := range slices.Sorted(maps.Keys(records)) {
		if missingSince := records[file].missingSince; !missingSince.IsZero() {
			due(file, forget, missingSince.Add(settleTime))
		}
	}

	for _, file := range slices.Sorted(maps.Keys(files)) {
		s := files[file]
		r, known := records[file]
		switch {
		case s.unusable:
			// The file can never be imported.
		case known && r.same(s.stamp):
			due(file, check, checked.Add(checkPeriod))
		case s.failures == 0:
			due(file, load, unchangedSince(s, now).Add(settleTime))
		case !s.retryAt.IsZero():
			due(file, load, s.retryAt)
		}
	}
	return steps, next
}

// unchangedSince returns since when a file has been unchanged. That is usually its modification time, so
// a file that was moved into the directory is imported without delay. If the modification time is in the
// future, or later than the time when this version was first seen, the result is the time first seen.
func unchangedSince(s fileState, now time.Time) time.Time {
	if s.ModTime.After(now) || s.since.Before(s.ModTime) {
		return s.since
	}
	return s.ModTime
}

// findConflict returns another file that assigned one of the names to a different image, and that name. It
// returns empty strings if there is no conflict. The first archive to use a name owns it.
func findConflict(records map[string]record, file string, images []ociimage.Named) (other, ref string) {
	for _, other := range slices.Sorted(maps.Keys(records)) {
		if other == file || !records[other].missingSince.IsZero() {
			continue
		}
		for _, theirs := range records[other].Images {
			for _, img := range images {
				if theirs.Ref == img.Ref && !slices.Contains(img.IDs, theirs.ID) {
					return other, img.Ref
				}
			}
		}
	}
	return "", ""
}

// unclaimed returns the names of the images in before that no imported archive provides any longer.
func unclaimed(before []image, records map[string]record) []string {
	claimed := map[string]bool{}
	for _, r := range records {
		for _, img := range r.Images {
			claimed[img.Ref] = true
		}
	}

	var free []string
	for _, img := range before {
		if !claimed[img.Ref] {
			free = append(free, img.Ref)
		}
	}
	return free
}
