package datacheck

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// A copy by hand need not have the program's files at its top: if its destination exists, "mv old new" creates new/old.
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

// listNames omits sockets, which tar does not copy.
func listNames(name string) (names []string) {
	dir, err := os.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil
	}
	defer dir.Close()

	entries, _ := dir.ReadDir(maxListed) // The entries before an error will do.
	for _, entry := range entries {
		if entry.Type() != fs.ModeSocket && !isNeverData(entry.Name()) {
			names = append(names, entry.Name())
		}
	}
	slices.Sort(names)
	return names
}

// isNeverData reports whether a name at the top of a volume is the filesystem's or the node's. The node's are the
// trash, and what an interrupted copy has written.
func isNeverData(name string) bool {
	return name == lostAndFound || strings.HasPrefix(name, ".holdfast-")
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

// formerNames returns the names that the old volume of a move had at the stop or has now, except a name that leads
// to the new volume.
func (s *volumeView) formerNames(ctx context.Context, e change, l loss) []string {
	names := slices.Concat(e.Table[l.source()].Contents.Names.List(), s.topNames(ctx, l.source()))
	slices.Sort(names)
	source, target := s.dirs.Resolve(l.source()), s.dirs.Resolve(l.target())
	return filter(slices.Compact(names), func(name string) bool { return !source.Join(name).Contains(target) })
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
