package restore

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// The restore of a node treats the host directories of a backup like claims, with one difference: a
// host directory that cannot be replaced, or only by erasing data, is left unchanged and reported. On another host,
// the same path may have another purpose.

var (
	errHasFiles = errors.New("it has files on this host")
	errNoRoom   = errors.New("its present files, or other data, would have to be erased")
)

// A LeftHostPath is a host directory that a restore has left unchanged.
type LeftHostPath struct {
	archive.Part
	Cause error
}

func leftHostPath(p archive.Part, cause error) LeftHostPath {
	if refused, ok := errors.AsType[*claimdata.RefusedError](cause); ok && slices.Equal(refused.Claims, []string{p.Name}) {
		cause = refused.Causes[0]
	}
	return LeftHostPath{Part: p, Cause: cause}
}

// hostPaths returns the host directories to restore, each before those inside it.
func (r *restoration) hostPaths() []archive.Part {
	parts := slices.DeleteFunc(slices.Clone(r.backup.Parts), func(p archive.Part) bool {
		return r.remote == nil || !p.IsHostPath() || slices.Contains(r.Exclude, p.Name)
	})
	slices.SortFunc(parts, func(a, b archive.Part) int { return strings.Compare(a.Name, b.Name) })
	return parts
}

// leaveHostPathsOfFile excludes the host directories of a backup file that are to stay unchanged. The others are
// planned along with the claims, because a file is read in its own order.
func (r *restoration) leaveHostPathsOfFile(ctx context.Context, session *claimdata.Session) {
	conflict := claimdata.Reject
	if r.Conflict == claimdata.Overwrite {
		conflict = claimdata.Overwrite
	}
	dirs := slices.DeleteFunc(r.backup.HostDirectories(), func(v *claimdata.Volume) bool { return r.remote != nil || slices.Contains(r.Exclude, v.Claim) })
	for _, v := range dirs {
		_, err := r.planHostPath(ctx, session, v, conflict)
		if errors.Is(err, claimdata.ErrHasData) {
			err = errHasFiles
		}
		if err != nil {
			r.done.LeftHostPaths = append(r.done.LeftHostPaths, leftHostPath(archive.Part{Name: v.Claim, Volume: v}, err))
			r.Exclude = append(slices.Clone(r.Exclude), v.Claim)
		}
	}
	for _, v := range dirs {
		session.AddHostDirectory(v)
	}
}

// excludedHostPaths returns the host directories that the operator has left out.
func (r *restoration) excludedHostPaths() []string {
	return slices.DeleteFunc(slices.Clone(r.Exclude), func(name string) bool { return !filepath.IsAbs(name) })
}

// occupiedHostPaths returns the host directories that have files, and those inside them.
func (r *restoration) occupiedHostPaths(ctx context.Context, session *claimdata.Session) (parts []archive.Part) {
	for _, p := range r.hostPaths() {
		_, err := r.planHostPath(ctx, session, p.Volume, claimdata.Reject)
		isInside := slices.ContainsFunc(parts, func(outer archive.Part) bool { return fspath.Within(p.Name, outer.Name) })
		if isInside || errors.Is(err, claimdata.ErrHasData) {
			parts = append(parts, p)
		}
	}
	return parts
}

// selectOverwrittenHostPaths finds the host directories that are replaced along with the claims, so that one undo
// reverses all.
func (r *restoration) selectOverwrittenHostPaths(ctx context.Context, session *claimdata.Session) {
	if r.Conflict == claimdata.Overwrite {
		r.overwritten = r.occupiedHostPaths(ctx, session)
	}

	// The replacement of an outer volume must leave these directories alone.
	for _, p := range r.overwritten {
		session.AddHostDirectory(p.Volume)
	}
	for _, dir := range r.excludedHostPaths() {
		session.AddHostDirectory(claimdata.HostDirectory(dir))
	}
}

// planWithHostPaths adds the overwritten host directories to the plan of the claims, as far as that is possible
// without an error and without a further erasure.
func (r *restoration) planWithHostPaths(ctx context.Context, session *claimdata.Session, plan *claimdata.Plan, options claimdata.PlanOptions) *claimdata.Plan {
	var targets []claimdata.Target
	for _, c := range plan.Changes {
		targets = append(targets, c.Target)
	}
	for _, p := range r.overwritten {
		more := append(slices.Clone(targets), r.backup.Target(p.Volume))
		larger, err := session.Plan(ctx, more, options)
		if err == nil && !slices.Equal(larger.Erasures(), plan.Erasures()) {
			err = errNoRoom
		}
		if err != nil {
			r.done.LeftHostPaths = append(r.done.LeftHostPaths, leftHostPath(p, err))
			continue
		}
		targets, plan = more, larger
	}
	r.done.ReplacedHostPaths = slices.DeleteFunc(plan.Claims(claimdata.Replace), func(name string) bool { return !filepath.IsAbs(name) })
	return plan
}

// restoreHostPaths fills the remaining host directories of the backup, if they are missing or empty.
func (r *restoration) restoreHostPaths(ctx context.Context, session *claimdata.Session, source claimdata.Source) error {
	// The restic snapshot of a directory includes the directories inside it, but of another instant, or read without a
	// freeze. So all are checked first, and an inner directory's own snapshot then replaces that copy.
	var parts []archive.Part
	emptyDirs := map[string]string{}
	for _, p := range r.hostPaths() {
		if slices.ContainsFunc(r.overwritten, func(other archive.Part) bool { return other.Name == p.Name }) {
			continue
		}
		parts = append(parts, p)
		// restoreHostPath reports an error that persists.
		if plan, err := r.planHostPath(ctx, session, p.Volume, claimdata.Reject); err == nil {
			emptyDirs[p.Name] = plan.Changes[0].Dir()
		}
	}
	slices.SortStableFunc(parts, func(a, b archive.Part) int {
		return strings.Compare(cmp.Or(emptyDirs[a.Name], a.Name), cmp.Or(emptyDirs[b.Name], b.Name))
	})

	for _, p := range parts {
		err := r.restoreHostPath(ctx, session, source, p.Volume, emptyDirs[p.Name])
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if errors.Is(err, errPartial) || repository.IsFailure(err) {
			r.remote.lose(p.Name, "the whole directory")
		}
		if err != nil {
			r.done.LeftHostPaths = append(r.done.LeftHostPaths, leftHostPath(p, err))
		}
	}
	return nil
}

func (r *restoration) planHostPath(ctx context.Context, session *claimdata.Session, v *claimdata.Volume, conflict claimdata.Conflict) (*claimdata.Plan, error) {
	options := claimdata.PlanOptions{Conflict: conflict, IgnoreOwnPods: true, Unchanged: r.excludedHostPaths()}
	return session.Plan(ctx, []claimdata.Target{r.backup.Target(v)}, options)
}

// restoreHostPath fills one host directory. It returns an error if the directory has files, unless it is
// emptyDir, which had none before the restore. A restored symlink may have redirected the path since.
func (r *restoration) restoreHostPath(ctx context.Context, session *claimdata.Session, source claimdata.Source, v *claimdata.Volume, emptyDir string) error {
	plan, err := r.planHostPath(ctx, session, v, claimdata.Preserve)
	if err == nil && plan.Changes[0].Dir() == emptyDir {
		plan, err = r.planHostPath(ctx, session, v, claimdata.Overwrite)
	}
	if err != nil {
		return err
	}
	if len(plan.Claims(claimdata.Leave)) > 0 {
		return errHasFiles
	}

	announce(r.Progress, plan, r.DryRun)
	if r.DryRun {
		return nil
	}
	return plan.Apply(ctx, source)
}
