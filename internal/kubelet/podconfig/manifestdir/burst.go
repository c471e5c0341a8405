package manifestdir

import (
	"maps"
	"slices"
	"time"
)

// DefaultQuiet is a value for [Config.Quiet] that outlasts the gaps between the files of one copy.
const DefaultQuiet = 250 * time.Millisecond

// burstLimit is the longest time for which a file is settling.
const burstLimit = 10 * time.Second

// A burst is a series of changes that belong together, such as those of one rsync. Its files are settling
// until it ends.
type burst struct {
	files      map[string]time.Time // when each file joined
	lastChange time.Time
}

// observe adds the changes of a scan. It returns the value of [Set.Settling], and the time until that may
// change without an event, or 0. The burst ends with a scan that finds nothing new after the time quiet.
func (b *burst) observe(prev, next state, r scanResult, now time.Time, quiet time.Duration) (settling []string, wait time.Duration) {
	pending := pendingFiles(next, r)
	var changed []string
	for key, e := range next.active {
		if !InRevision(e.document.File) && !prev.active[key].document.Equal(e.document) {
			changed = append(changed, e.document.File)
		}
	}
	if len(changed) > 0 {
		b.lastChange = now
	}
	if len(pending) == 0 && r.git.Name == "" && now.Sub(b.lastChange) >= quiet {
		b.files = nil
		return nil, 0
	}

	// A git operation may outlast the limit, so its end begins another burst.
	if prev.set.Git.Name != "" && r.git.Name == "" {
		for name := range b.files {
			b.files[name] = now
		}
	}
	if b.files == nil {
		b.files = map[string]time.Time{}
	}
	for _, name := range slices.Concat(pending, changed) {
		if _, ok := b.files[name]; !ok {
			b.files[name] = now
		}
	}
	for _, name := range slices.Sorted(maps.Keys(b.files)) {
		if left := burstLimit - now.Sub(b.files[name]); left > 0 {
			settling = append(settling, name)
			wait = sooner(wait, left)
		}
	}
	return settling, sooner(wait, quiet-now.Sub(b.lastChange))
}

// pendingFiles returns the files that may be half-written, or have a document whose removal is pending.
func pendingFiles(s state, r scanResult) []string {
	var pending []string
	for name, f := range r.files {
		if f.unfinished {
			pending = append(pending, name)
		}
	}
	for _, e := range s.active {
		if r.files[e.cause].unfinished || !e.missingSince.IsZero() && !r.noRemoval {
			pending = append(pending, e.document.File)
		}
	}
	return pending
}

// sooner returns the shorter of two waits. A wait that is not positive means never.
func sooner(a, b time.Duration) time.Duration {
	if a <= 0 || b <= 0 {
		return max(a, b, 0)
	}
	return min(a, b)
}
