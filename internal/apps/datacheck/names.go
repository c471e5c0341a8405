package datacheck

import (
	"context"
	"errors"
	"os"
	"path"
	"slices"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// A new volume with files need not have the program's files: if its destination exists, "mv old new" creates new/old.
// Nothing is left to compare the new volume with then, so a stop records some names from the top of each volume.

// maxListed bounds the read of a directory, whose size a pod chooses. maxSampled bounds the record.
const maxListed, maxSampled = 1000, 8

// topNames returns some sorted names in a directory, or none if the node cannot read it.
func (s *volumeView) topNames(ctx context.Context, l poddata.Location) []string {
	name, isOnHost := s.dirs.Resolve(l).HostPath()
	if !isOnHost {
		return nil
	}
	names, _ := fscall.Do(ctx, &s.checker.dirReads, name, dirTimeout, func() ([]string, error) { return listNames(name), nil })
	return names
}

func listNames(name string) []string {
	dir, err := os.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil
	}
	defer dir.Close()

	names, _ := dir.Readdirnames(maxListed) // The names before an error will do.
	slices.Sort(names)
	return filter(names, func(entry string) bool { return entry != lostAndFound })
}

// sampleNames returns the names by which the files of a location can be recognized. It prefers those that * matches, and
// omits those that JSON would alter.
func (s *volumeView) sampleNames(ctx context.Context, l poddata.Location) []string {
	names := filter(s.topNames(ctx, l), utf8.ValidString)
	if visible := filter(names, isVisible); len(visible) > 0 {
		names = visible
	}
	return names[:min(len(names), maxSampled)]
}

// formerNames returns some names that a location had at the stop, or else has now.
func (s *volumeView) formerNames(ctx context.Context, table datastate.Table, l poddata.Location) []string {
	if names := table[l].Contents.Names.List(); len(names) > 0 {
		return names
	}
	return s.sampleNames(ctx, l)
}

// lackedNames returns the names that are known to be missing in a directory.
func (s *volumeView) lackedNames(ctx context.Context, l poddata.Location, names []string) []string {
	dir, isOnHost := s.dirs.Resolve(l).HostPath()
	if !isOnHost || len(names) == 0 {
		return nil
	}
	lacked, _ := fscall.Do(ctx, &s.checker.dirReads, dir, dirTimeout, func() ([]string, error) {
		return filter(names, func(name string) bool {
			_, err := os.Lstat(path.Join(dir, name))
			return errors.Is(err, os.ErrNotExist)
		}), nil
	})
	return lacked
}

// nestedDir returns the name of the old directory of a loss if the new volume contains that and nothing else, or "".
//
// It returns "" where the program may look in that subdirectory: at a return to a good revision, and if the
// application names it, as in PGDATA. It also does so for a switch to the directory's parent, which has moved nothing.
func (s *volumeView) nestedDir(ctx context.Context, e change, l loss) string {
	source, target := s.dirs.Resolve(l.source()), s.dirs.Resolve(l.target())
	dir, isOnHost := source.HostPath()
	if !isOnHost || e.Restores || target.Contains(source) {
		return ""
	}
	name := path.Base(dir)
	nested := target.Join(name)
	if !slices.Equal(s.topNames(ctx, target), []string{name}) || s.inspect(ctx, nested) != filledDir {
		return ""
	}
	former := s.formerNames(ctx, e.Table, l.source())
	if len(e.namedSubdirs(l.path, []string{name}, former)) > 0 {
		return ""
	}

	var isOldDir bool
	switch {
	case len(former) == 0:
		isOldDir = s.inspect(ctx, l.source()) == absent
	case slices.Equal(former, []string{name}):
		// The old directory had just such a subdirectory itself, so a slip shows one level further down.
		isOldDir = slices.Equal(s.topNames(ctx, nested), former)
	default:
		isOldDir = len(s.lackedNames(ctx, nested, former)) < len(former)
	}
	if !isOldDir {
		return ""
	}
	return name
}

// lackedName returns a name that the old volume of a move had and that the new one does not have, or "". The name may
// also be in a subdirectory that the application names. While the old volume has its files, the owner may have left some
// out of a copy, so all of them must be missing.
func (s *volumeView) lackedName(ctx context.Context, e change, m move) string {
	l, ok := m.continued()
	if !ok || e.WithoutData || e.mayCopy(l) {
		return ""
	}
	former := s.formerNames(ctx, e.Table, l.source())
	lacked := s.lackedNames(ctx, l.target(), former)
	if len(lacked) == 0 {
		return ""
	}
	for _, name := range e.namedSubdirs(l.path, s.topNames(ctx, l.target()), former) {
		if dir := l.target().Join(name); s.inspect(ctx, dir) == filledDir {
			lacked = s.lackedNames(ctx, dir, lacked)
		}
	}
	if len(lacked) == 0 || (len(lacked) < len(former) && !s.inspect(ctx, l.source()).isEmpty()) {
		return ""
	}
	return lacked[0]
}
