package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// Two files in the root directory record a restore that has not finished:
//
//   - [instance.UnfinishedRestore] is empty. It exists from the time at which the restore of a node begins
//     to write volumes until the node's state is replaced too.
//   - [instance.UnfinishedClaims] lists the claims whose own restore has begun and has not succeeded, one
//     on each line.

// isRestoreUnfinished reports whether a restore of the node in root, or of some of its claims, is running
// or must be repeated.
func isRestoreUnfinished(root string) bool {
	return exists(filepath.Join(root, instance.UnfinishedRestore)) || exists(filepath.Join(root, instance.UnfinishedClaims))
}

// applyVolumes applies the plan of a node's restore. It first creates the file by which an interruption is
// reported afterwards.
func applyVolumes(ctx context.Context, root string, plan *claimdata.Plan, source claimdata.Source) error {
	file := filepath.Join(root, instance.UnfinishedRestore)
	if exists(file) {
		plan.Unfinished = filledClaims(plan)
	}
	if !plan.TouchesVolumes() || exists(file) {
		return plan.Apply(ctx, source)
	}
	if err := atomicfile.Write(file, nil, 0o600); err != nil {
		return err
	}
	err := plan.Apply(ctx, source)
	if err != nil && !plan.HasChanged() {
		// No volume was changed, so there is no mixture of data to report.
		return errors.Join(err, markFinished(root))
	}
	return err
}

// markFinished removes the record of an unfinished restore of the node, if there is such a record.
func markFinished(root string) error {
	err := os.Remove(filepath.Join(root, instance.UnfinishedRestore))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// applyClaims is applyVolumes for the restore of some claims.
func applyClaims(ctx context.Context, root string, plan *claimdata.Plan, source claimdata.Source, progress claimdata.Progress) error {
	earlier := unfinishedClaims(root)
	plan.Unfinished = slices.DeleteFunc(filledClaims(plan), func(claim string) bool { return !slices.Contains(earlier, claim) })
	added := slices.DeleteFunc(filledClaims(plan), func(claim string) bool { return slices.Contains(earlier, claim) })
	if err := editUnfinishedClaims(root, added, nil); err != nil {
		// A full root directory must not prevent the restore of a claim on another disk.
		progress.Step(fmt.Sprintf("Warning: if this restore is interrupted, the next backup may replace its file: %v", err))
	}
	err := plan.Apply(ctx, source)
	switch {
	case err == nil:
		return markClaimsFinished(root, plan)
	case !plan.HasChanged():
		return errors.Join(err, editUnfinishedClaims(root, nil, added))
	default:
		return err
	}
}

// markClaimsFinished records that the claims of a plan which was applied need no other restore.
func markClaimsFinished(root string, plan *claimdata.Plan) error {
	return editUnfinishedClaims(root, nil, filledClaims(plan))
}

// filledClaims returns the claims that a plan gives new data, whether or not they have data now.
func filledClaims(plan *claimdata.Plan) []string {
	return slices.Concat(plan.Claims(claimdata.Fill), plan.Claims(claimdata.Replace))
}

func unfinishedClaims(root string) []string {
	data, _ := os.ReadFile(filepath.Join(root, instance.UnfinishedClaims)) // there is usually no such file
	return strings.FieldsFunc(string(data), func(r rune) bool { return r == '\n' })
}

// editUnfinishedClaims adds claims to the list and removes claims from it, and writes only if the list
// changes. It locks the root directory, because commands may restore different claims at the same time.
func editUnfinishedClaims(root string, add, remove []string) error {
	dir, err := os.Open(root)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil {
		return &fs.PathError{Op: "lock", Path: root, Err: err}
	}
	defer unix.Flock(int(dir.Fd()), unix.LOCK_UN) //nolint:errcheck // closing releases it too

	file := filepath.Join(root, instance.UnfinishedClaims)
	before := sets.New(unfinishedClaims(root)...)
	after := before.Clone().Insert(add...).Delete(remove...)
	switch {
	case after.Equal(before):
		return nil
	case after.Len() == 0:
		return os.Remove(file)
	default:
		return atomicfile.Write(file, []byte(strings.Join(sets.List(after), "\n")+"\n"), 0o600)
	}
}

// RestoreProblems reports the restores of the node in root, or of its claims, that have not finished.
func RestoreProblems(root string) []health.Problem {
	return append(nodeRestoreProblems(root), claimRestoreProblems(root)...)
}

func claimRestoreProblems(root string) []health.Problem {
	file := filepath.Join(root, instance.UnfinishedClaims)
	info, err := os.Lstat(file)
	if err != nil {
		return nil
	}
	return []health.Problem{{
		Code:     health.RestoreUnfinished,
		Severity: health.Warning,
		Object:   health.Object{Kind: "Host"},
		Since:    info.ModTime(),
		Message:  "the restore of these claims has not finished, and backups replace no file meanwhile: " + strings.Join(unfinishedClaims(root), ", "),
		Hint: fmt.Sprintf(`unless the command is still running, repeat the restore with --overwrite, or repeat the undo; `+
			"or accept the claims as they are, and remove %s; then start any application that the restore has left Stopped", shellword.Quote(file)),
	}}
}

func nodeRestoreProblems(root string) []health.Problem {
	file := filepath.Join(root, instance.UnfinishedRestore)
	info, err := os.Lstat(file)
	if err != nil {
		return nil
	}
	return []health.Problem{{
		Code:     health.RestoreUnfinished,
		Severity: health.Warning,
		Object:   health.Object{Kind: "Host"},
		Since:    info.ModTime(),
		Message:  "a restore was interrupted: some claims may have the data of the backup, but the API objects were not restored",
		Hint: fmt.Sprintf(`run "holdfast down", and repeat the restore with --overwrite, which replaces what pods have written since; `+
			"or accept the node as it is, and remove %s", shellword.Quote(file)),
	}}
}
