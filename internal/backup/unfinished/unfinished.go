// Package unfinished records and reports the restores that have begun and have not succeeded. It uses three
// entries of the root directory:
//
//   - [instance.UnfinishedRestore] is empty. It exists from the time at which the restore of a node begins
//     to write volumes until the node's state is replaced too.
//   - [instance.UnfinishedClaims] lists the claims whose own restore has begun and has not succeeded, one
//     on each line.
//   - [instance.StoppedByRestore] has an empty file for each application that a restore has stopped and not
//     started again. The restore locks the file for as long as it runs.
package unfinished

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// Exists reports whether a restore of the node in root, or of some of its claims, is running
// or must be repeated.
func Exists(root string) bool {
	return exists(filepath.Join(root, instance.UnfinishedRestore)) || exists(filepath.Join(root, instance.UnfinishedClaims))
}

// MarkNodeFinished removes the record of an unfinished restore of the node, if there is such a record.
func MarkNodeFinished(root string) error {
	err := os.Remove(filepath.Join(root, instance.UnfinishedRestore))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Claims returns the claims whose restore has begun and has not succeeded.
func Claims(root string) []string {
	data, _ := os.ReadFile(filepath.Join(root, instance.UnfinishedClaims)) // there is usually no such file
	return strings.FieldsFunc(string(data), func(r rune) bool { return r == '\n' })
}

// EditClaims adds claims to the list and removes claims from it, and writes only if the list
// changes. It locks the root directory, because commands may restore different claims at the same time.
func EditClaims(root string, add, remove []string) error {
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
	before := sets.New(Claims(root)...)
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

// Problems reports the restores of the node in root, or of its claims, that have not finished.
func Problems(root string) []health.Problem {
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
		Message:  "the restore of these volumes has not finished, and backups replace no file meanwhile: " + strings.Join(Claims(root), ", "),
		Hint: shellword.Remedyf(`unless the command is still running, repeat the restore with --overwrite, or repeat the undo; `+
			"or accept the volumes as they are, and remove %s; then start any application that the restore has left Stopped", file),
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
		Hint: shellword.Remedyf(`run "holdfast down", and repeat the restore with --overwrite, which replaces what pods have written since; `+
			"or accept the node as it is, and remove %s", file),
	}}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
