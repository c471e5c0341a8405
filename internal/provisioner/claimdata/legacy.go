package claimdata

import (
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// A LinkHistory shows which symlinks a release before 0.11.0 has followed. Those releases did not record that.
type LinkHistory struct {
	// LastRead has the time of the last good backup of each claim and host directory.
	LastRead map[string]time.Time
	// WritableSince adds to [Objects.WritableSince].
	WritableSince FirstTimes
}

// FirstTimes has, for paths of the host, the creation time of the oldest object that lets pods write there.
type FirstTimes map[string]time.Time

// Add records that an object of some age lets pods write to paths.
func (f FirstTimes) Add(created time.Time, paths ...string) {
	for _, path := range paths {
		path = filepath.Clean(path)
		if first, ok := f[path]; !ok || created.Before(first) {
			f[path] = created
		}
	}
}

// addObjects adds the ages of the objects in a store.
func (f FirstTimes) addObjects(o Objects) {
	for path, created := range o.WritableSince {
		f.Add(created, path)
	}
	for _, pv := range o.Volumes {
		if onHost(pv) {
			f.Add(pv.CreationTimestamp.Time, localpv.Path(pv))
		}
	}
}

// wasFollowed reports whether a backup has read a volume through a link that is older than all workloads that can
// write to its directory. The backup alone is no proof, because 0.9.0 followed the links of containers too.
//
// No container can set the change time of a file. A rename updates it, but only for the file that is renamed, so the
// same must hold for the link's parents, as far as a container can rename them.
func (s *Session) wasFollowed(v *Volume, link string) bool {
	for path := link; s.writableAbove(path) != ""; path = filepath.Dir(path) {
		var stat unix.Stat_t
		if unix.Lstat(path, &stat) != nil {
			return false
		}
		changed := time.Unix(stat.Ctim.Unix())
		isNewer := func(writable string) bool { return s.writableSince[filepath.Clean(writable)].After(changed) }
		older := slices.DeleteFunc(slices.Concat(s.writable, s.writableByObjects), isNewer)
		if !changed.Before(s.lastRead[v.Claim]) || s.dirAbove(path, s.writableDirs(older)) != "" {
			return false
		}
	}
	return true
}
