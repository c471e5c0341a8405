package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// damagedSuffix ends the name of a restored file that has zeros in place of some of its content.
const damagedSuffix = ".damaged"

var errPartial = errors.New("to restore what is readable, add --partial")

// lose records data that a restore lacks.
func (r *remote) lose(part, what string) {
	if line := "  " + part + ": " + what; !slices.Contains(r.losses, line) {
		r.losses = append(r.losses, line)
	}
}

func (r *remote) noteDamage(part string, err error) {
	if r.damage == nil {
		r.damage = fmt.Errorf("a restore could not read %s: %w", part, err)
	}
}

// recordDamage reports the damage that a restore has found as a failed check, if the node in root backs up to that
// repository. Only a check of all data ends that problem.
func (r *remote) recordDamage(ctx context.Context, root string) error {
	if r.damage == nil || ctx.Err() != nil {
		return nil
	}
	in, err := instance.Open(root)
	if errors.Is(err, instance.ErrNone) {
		return nil
	}
	if err != nil {
		return err
	}
	config, err := nodeconfig.LoadSaved(in)
	if err != nil || filepath.Clean(config.Backups.Repository) != filepath.Clean(r.settings.Repository) {
		return err
	}
	return nodeaccess.WithLock(ctx, in, nodeaccess.StatusLock, func() error {
		status := offsite.LoadStatus(in, config.Backups.Repository)
		status.Subset = 0
		status.Check.Failure = offsite.Failure{Message: repository.FailureOf(r.damage, in).Message, Hint: repository.RepairHint(in)}
		return status.Save(in)
	})
}

// accept records damage to a part if the restore is partial, and otherwise returns it.
func (s *remoteSource) accept(part *archive.Part, damage error) error {
	switch {
	case part.Volume != nil && part.Volume.Kind == claimdata.Block:
		return damage // A part of a device is of no use.
	case !s.partial:
		return fmt.Errorf("%w; %w", damage, errPartial)
	default:
		s.lose(part.Name, damage.Error())
		return nil
	}
}

// checkUnrepaired finds the damage that a repair has made invisible to restic.
func (s *remoteSource) checkUnrepaired(ctx context.Context, part *archive.Part) error {
	lost, err := s.restic.LostBytes(ctx, s.catalog.Snapshot(part.ResticSnapshot))
	if err != nil || lost == 0 {
		return err
	}
	return s.accept(part, fmt.Errorf(`"restic repair snapshots" has cut %sB out of the files that it named then`, units.Size(lost)))
}

// dump writes a part, or its selected paths, to w, up to its first damage.
func (s *remoteSource) dump(ctx context.Context, part *archive.Part, w io.Writer) error {
	var err error
	for _, path := range pathsIn(part, s.selectedPaths[part.Name]) {
		if err = s.restic.Dump(ctx, part.ResticSnapshot, path, w); err != nil {
			break
		}
	}
	if failure, ok := errors.AsType[*restic.Error](err); ok && failure.Cause == nil && !restic.IsTarFailure(err) {
		s.noteDamage(part.Name, err)
		return s.accept(part, err)
	}
	return err
}

// salvage handles the files that restic could not restore into dir.
func (s *remoteSource) salvage(claim, dir string, unreadable *restic.UnreadableError) error {
	s.noteDamage(claim, unreadable)
	if !s.partial {
		return fmt.Errorf("%w; %w", unreadable, errPartial)
	}
	renamed, err := markDamaged(dir, sets.New(unreadable.Paths...))
	for _, name := range sets.List(renamed.Clone().Insert(unreadable.Paths...)) {
		if renamed.Has(name) {
			s.lose(claim, fmt.Sprintf("%q; what is left of it has the suffix %s", name, damagedSuffix))
		} else {
			s.lose(claim, strconv.Quote(name))
		}
	}
	return err
}

// markDamaged renames files and their hard links, so that no application takes them for intact. Both sets
// have paths in the form of [restic.UnreadableError].
func markDamaged(dir string, paths sets.Set[string]) (renamed sets.Set[string], _ error) {
	eachFile := func(visit func(file, name string, inode uint64) error) error {
		return filepath.Walk(dir, func(file string, info fs.FileInfo, err error) error {
			if err != nil || !info.Mode().IsRegular() {
				return err
			}
			return visit(file, string([]rune(strings.TrimPrefix(file, dir))), info.Sys().(*syscall.Stat_t).Ino)
		})
	}

	inodes := sets.New[uint64]()
	err := eachFile(func(_, name string, inode uint64) error {
		if paths.Has(name) {
			inodes.Insert(inode)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	renamed = sets.New[string]()
	return renamed, eachFile(func(file, name string, inode uint64) error {
		if !inodes.Has(inode) {
			return nil
		}
		renamed.Insert(name)
		target := file + damagedSuffix
		if _, err := os.Lstat(target); !errors.Is(err, fs.ErrNotExist) { // The name is taken, or too long.
			target = filepath.Join(filepath.Dir(file), strconv.FormatUint(inode, 10)+"-"+strconv.Itoa(len(renamed))+damagedSuffix)
		}
		return os.Rename(file, target)
	})
}
