package restore

import (
	"cmp"
	"context"
	"fmt"
	"os"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// A NestedError says that a backup has a path, but only inside a host directory, which is restored as a whole.
type NestedError struct {
	Path  string
	Outer string
	// Backup names the backup in a message.
	Backup string
	// ResticArgs copy the path out of the repository; see [restic.CopyArgs].
	ResticArgs []string
}

func (e *NestedError) Error() string {
	return fmt.Sprintf("%s has %s as a part of %s, which --claim restores only as a whole", e.Backup, e.Path, e.Outer)
}

// explainNested finds out whether the backup of a host directory has a path inside that directory. If so, it
// returns a *NestedError, and otherwise an error that says why the backup lacks the path.
func (r *remote) explainNested(ctx context.Context, nested *catalog.NestedError) error {
	r.run = nested.Run
	var index archive.Index
	err := repository.WithState(ctx, r.restic, r.run, os.TempDir(), func(source archive.Source) (err error) {
		index, err = archive.ReadIndex(source)
		return err
	})
	if err != nil {
		return fmt.Errorf("%w; %w", nested, err)
	}
	// The restic snapshot may have an empty directory in place of an omitted one.
	if index.Enclosing(nested.Path) == "" {
		return fmt.Errorf("%s lacks %s, because %s", r.name(), nested.Path, whyOmitted(index, nested.Path))
	}

	inSnapshot := catalog.VolumePath(nested.Path)
	exists, isDir, err := r.restic.Stat(ctx, nested.Outer.Snapshot, inSnapshot)
	if err != nil {
		return fmt.Errorf("%w; %w", nested, err)
	}
	if !exists {
		return fmt.Errorf("%s has %s, but no %s in it: check the path, or select an earlier backup with --at", r.name(), nested.Outer.Name, nested.Path)
	}
	return &NestedError{
		Path:       nested.Path,
		Outer:      nested.Outer.Name,
		Backup:     r.name(),
		ResticArgs: restic.CopyArgs(nested.Outer.Snapshot, inSnapshot, isDir),
	}
}

// whyOmitted explains why the backup of a host directory does not cover a path inside that directory.
func whyOmitted(index archive.Index, path string) string {
	for _, o := range index.Omitted {
		if dir := cmp.Or(o.Path, o.Claim); fspath.Within(path, dir) && index.Enclosing(dir) == "" {
			return "it omits " + o.String()
		}
	}
	return "that path was excluded"
}
