package unfinished

import (
	"errors"
	"net/url"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// A Stop is the record that a restore has stopped an application. The zero value records nothing.
type Stop struct {
	file string
	lock filelock.Lock
}

func stopFile(root, app string) string {
	return filepath.Join(root, instance.StoppedByRestore, url.PathEscape(app))
}

// RecordStop records that this process is about to stop an application. The caller ends the record.
func RecordStop(root, app string) (Stop, error) {
	file := stopFile(root, app)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return Stop{}, err
	}
	// The file is locked before it gets its name, or the agent could remove it as outdated.
	f, err := os.CreateTemp(filepath.Dir(file), ".tmp-")
	if err != nil {
		return Stop{}, err
	}
	lock, err := filelock.Take(f)
	if err != nil {
		return Stop{}, err
	}
	if err := os.Rename(f.Name(), file); err != nil {
		return Stop{}, errors.Join(err, lock.Close())
	}
	return Stop{file: file, lock: lock}, nil
}

// End removes the record if the application was started again. Otherwise the node begins to report it.
func (s Stop) End(started bool) {
	if s.file == "" {
		return
	}
	if started {
		_ = os.Remove(s.file) // StoppedProblems removes it otherwise.
	}
	_ = s.lock.Close() // Nothing is written to it.
}

// StoppedProblems reports the applications that a restore has left stopped. It removes the records of those that
// have been started since, so that a later "holdfast stop" is not taken for the restore's.
func StoppedProblems(root string, apps []control.Application) (problems []health.Problem) {
	for _, app := range apps {
		file := stopFile(root, app.Name)
		info, err := os.Lstat(file)
		if err != nil || filelock.IsLocked(file) {
			continue
		}
		if !appstatus.Suspended(app) { // An application counts as paused while its pods terminate.
			_ = os.Remove(file) // The next report tries again.
		}
		if app.Stopped {
			problems = append(problems, health.Problem{
				Code:     health.RestoreUnfinished,
				Severity: health.Warning,
				Object:   control.ApplicationObject(app.Name),
				Since:    info.ModTime(),
				Message:  "a restore or an undo has stopped it, and has ended without starting it again",
				Hint:     shellword.Remedyf("repeat that command, and then run %q", shellword.Command("holdfast start", app.Name)),
			})
		}
	}
	return problems
}
