package restore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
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

// addHostDirectories tells a session of the directories that a volume around them must not replace: those of the
// backup, and those that pods have begun to write since.
func (r *restoration) addHostDirectories(session *claimdata.Session, writtenThen, writtenNow []string) {
	for _, v := range r.backup.HostDirectories() {
		session.AddHostDirectory(v)
	}
	for _, path := range sets.List(sets.New(writtenNow...).Delete(writtenThen...)) {
		if !r.backup.Has(path) {
			session.AddHostDirectory(claimdata.HostDirectory(path))
		}
	}
}

// plan returns one plan for all volumes of the backup, apart from the host directories that it leaves unchanged.
func (r *restoration) plan(ctx context.Context, session *claimdata.Session) (*claimdata.Plan, error) {
	options := claimdata.PlanOptions{Conflict: r.Conflict, IgnoreOwnPods: true, RetainOld: r.Partial, Unchanged: r.Exclude}
	left := map[string]error{}
	for {
		var targets []claimdata.Target
		for _, v := range r.backup.AllVolumes() {
			if left[v.Claim] == nil && !slices.Contains(r.Exclude, v.Claim) {
				targets = append(targets, r.backup.Target(v))
			}
		}
		plan, err := session.Plan(ctx, targets, options)
		if obstacles := hostObstacles(plan, err); len(obstacles) > 0 {
			maps.Copy(left, obstacles)
			continue
		}
		if err != nil {
			return nil, withRemedy(err)
		}

		for _, name := range plan.Claims(claimdata.Leave) {
			left[name] = errHasFiles
		}
		r.done.LeftHostPaths = nil
		for _, v := range r.backup.HostDirectories() {
			if cause := left[v.Claim]; cause != nil {
				r.done.LeftHostPaths = append(r.done.LeftHostPaths, LeftHostPath{Part: r.partOf(v), Cause: cause})
			}
		}
		return plan, nil
	}
}

// hostObstacles returns why host directories cannot be a part of a plan, given the results of Session.Plan.
func hostObstacles(plan *claimdata.Plan, err error) map[string]error {
	causes := map[string]error{}
	if refused, ok := errors.AsType[*claimdata.RefusedError](err); ok {
		for i, name := range refused.Claims {
			causes[name] = refused.Causes[i]
		}
	}
	if hasData, ok := errors.AsType[*claimdata.HasDataError](err); ok {
		for _, name := range hasData.Claims {
			causes[name] = errHasFiles
		}
	}
	if err == nil {
		for _, c := range plan.Changes {
			if c.Action == claimdata.Replace && c.Erases() {
				causes[c.Volume.Claim] = errNoRoom
			}
		}
	}
	maps.DeleteFunc(causes, func(name string, _ error) bool { return !filepath.IsAbs(name) })
	return causes
}

// withRemedy says how to go on after the plan has rejected some claims.
func withRemedy(err error) error {
	if hasData, ok := errors.AsType[*claimdata.HasDataError](err); ok {
		return fmt.Errorf("%w: give --keep-volumes to retain it, or --overwrite to replace it by that of the backup", hasData)
	}
	if refused, ok := errors.AsType[*claimdata.RefusedError](err); ok {
		return fmt.Errorf("%w\n%s", refused, excludeHint(refused))
	}
	return err
}

func (r *restoration) partOf(v *claimdata.Volume) archive.Part {
	if p := r.backup.Part(v.Claim); p != nil {
		return *p
	}
	return archive.Part{Name: v.Claim, Volume: v}
}

// goneDirectories returns [Restored.GoneDirectories].
func (r *restoration) goneDirectories(plan *claimdata.Plan) []string {
	if !r.isSameNode {
		return nil
	}
	var dirs []string
	for _, dir := range r.backup.Directories {
		dirs = append(dirs, string(dir.Name))
	}
	return r.stillMissing(dirs, plan)
}

// recordGone edits the staged state, so that no interruption leaves a restored node without the record.
func (r *restoration) recordGone() {
	if r.RecordGone == nil || len(r.done.GoneDirectories) == 0 {
		return
	}
	if err := r.RecordGone(r.stage.Path("state"), r.done.GoneDirectories); err != nil {
		r.Progress.Step(fmt.Sprintf("Warning: cannot make the applications wait for %s, so move that data back before you start the node: %v",
			strings.Join(r.done.GoneDirectories, ", "), err))
	}
}

// createDirectories gives a new host the directories that pods write and that are still missing, because the backup
// does not have their data. A pod's start would create them for root, and a pod of another user could not write them.
func (r *restoration) createDirectories(ctx context.Context, session *claimdata.Session) {
	if r.isSameNode || r.done.IsCopy {
		return
	}
	for _, dir := range r.backup.Directories {
		if err := session.CreateDirectory(ctx, r.throughLinks(string(dir.Name)), dir.Permissions); err != nil {
			r.Progress.Step(fmt.Sprintf("Warning: cannot create %s for user %d: %v", dir.Name, dir.UID, err))
		}
	}
}
