package imagedir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distribution/reference"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

const (
	listExtension = ".txt"
	maxListSize   = 1 << 20 // bytes
)

// ListsConfig configures Lists.
type ListsConfig struct {
	// StateFile records the images that were pinned for a list. It is created with the first of them.
	StateFile string
	// Pull makes an image available, unless it is present.
	Pull func(ctx context.Context, ref string) error
	// Runtime pins the images. If it is nil, they are only pulled.
	Runtime runtime
	// Report receives the complete list of problems whenever it changes.
	Report func([]health.Problem)
	Log    *slog.Logger
}

// Lists pulls the images that the text files of a [Dir] name, and pins them for as long as they are
// listed. It has its own Run, so that a slow registry delays no archive.
type Lists struct {
	cfg     ListsConfig
	changed notify.Signal

	mu struct {
		sync.Mutex
		files map[string]stamp // by path; nil before the first scan
	}

	// Run owns the fields below.
	pinned   map[string]string // the IDs of the images that were pinned for a list, by name
	saved    map[string]string // the content of the state file
	reported []health.Problem
}

// NewLists returns the Lists for one [Config]. It starts nothing.
func NewLists(cfg ListsConfig) *Lists {
	return &Lists{cfg: cfg, changed: notify.NewSignal()}
}

// set receives the result of each scan.
func (l *Lists) set(files map[string]stamp) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.files == nil || !maps.EqualFunc(files, l.mu.files, stamp.same) {
		l.mu.files = files
		l.changed.Notify()
	}
}

// Run pulls after each change of a list, and after a backoff if that fails. It returns nil when ctx is done.
func (l *Lists) Run(ctx context.Context) error {
	l.restore()
	var due <-chan time.Time
	failures := 0
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-l.changed:
			failures = 0
		case <-due:
		}
		due = nil
		if complete := l.reconcile(ctx); !complete {
			failures++
			due = time.After(retry.Backoff(failures, initialBackoff, maxBackoff))
		}
	}
}

// reconcile reports whether nothing is left to retry.
func (l *Lists) reconcile(ctx context.Context) (complete bool) {
	l.mu.Lock()
	paths := slices.Sorted(maps.Keys(l.mu.files))
	l.mu.Unlock()

	var problems []health.Problem
	listed := map[string]bool{}
	allValid := true
	complete = true
	for _, path := range paths {
		entries, line, err := readList(path)
		if err != nil {
			allValid = false
			problems = append(problems, listProblem(path, line, err, "write one image on each line; if the file is not a list of images, give it another extension"))
			continue
		}
		var failed []health.Problem
		var refs []string
		for _, entry := range entries {
			listed[entry.ref] = true
			if err := l.provide(ctx, entry.ref); err != nil {
				failed = append(failed, listProblem(path, entry.line, err, "correct the image or make it available; retrying"))
				refs = append(refs, entry.ref)
			}
			if ctx.Err() != nil {
				return false
			}
		}
		if len(failed) > 1 { // the failures usually have one cause, so only the first is reported
			failed[0].Message += " (also " + brief.List(refs[1:], ", ") + ")"
		}
		if len(failed) > 0 {
			complete = false
			problems = append(problems, failed[0])
		}
	}

	if !slices.Equal(problems, l.reported) {
		l.reported = problems
		l.cfg.Report(problems)
	}

	// Nothing is unpinned while a file is invalid, because that file may be meant to list the pinned images.
	if allValid {
		if err := l.unpinExcept(ctx, listed); err != nil {
			l.cfg.Log.Warn("cannot unpin an image that is no longer listed", "err", err)
			return false
		}
	}
	return complete
}

func listProblem(path string, line int, err error, hint shellword.Remedy) health.Problem {
	file := filepath.Join(filepath.Base(filepath.Dir(path)), filepath.Base(path))
	return health.Problem{Code: health.ImageListFailed, Severity: health.Warning, File: file, Line: line, Message: err.Error(), Hint: hint}
}

// provide pulls and pins an image. A pin that already exists belongs to an archive or a loaded image, so
// it is not recorded and never removed.
func (l *Lists) provide(ctx context.Context, ref string) error {
	if err := l.cfg.Pull(ctx, ref); err != nil {
		return fmt.Errorf("cannot pull %s: %w", ref, err)
	}
	if l.cfg.Runtime == nil {
		return nil
	}

	id, pinned, err := l.cfg.Runtime.Image(ctx, ref)
	if err != nil || pinned {
		return err
	}

	// The record is saved first, so that a crash leaves no unrecorded pin, which would never be removed.
	l.pinned[ref] = id
	if err := l.save(); err != nil {
		return err
	}
	if err := l.cfg.Runtime.Pin(ctx, ref, true); err != nil {
		return fmt.Errorf("cannot pin %s: %w", ref, err)
	}
	return nil
}

// unpinExcept removes the recorded pins of the images that are not listed.
func (l *Lists) unpinExcept(ctx context.Context, listed map[string]bool) error {
	if l.cfg.Runtime == nil {
		return nil
	}
	for ref, recordedID := range l.pinned {
		if listed[ref] {
			continue
		}
		id, pinned, err := l.cfg.Runtime.Image(ctx, ref)
		if err != nil {
			return err
		}
		// If the ID differs, another image has been loaded or imported under the name. That image may
		// exist nowhere else, so it stays pinned.
		if pinned && id == recordedID {
			if err := l.cfg.Runtime.Pin(ctx, ref, false); err != nil {
				return err
			}
		}
		delete(l.pinned, ref)
	}
	return l.save()
}

func (l *Lists) restore() {
	data, err := os.ReadFile(l.cfg.StateFile)
	if err == nil {
		err = json.Unmarshal(data, &l.saved)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		l.cfg.Log.Warn("cannot read the record of listed images; they stay pinned", "err", err)
	}
	l.pinned = map[string]string{}
	maps.Copy(l.pinned, l.saved)
}

func (l *Lists) save() error {
	if maps.Equal(l.pinned, l.saved) {
		return nil
	}
	data, err := json.Marshal(l.pinned)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(l.cfg.StateFile, data, 0o600); err != nil {
		return fmt.Errorf("cannot save the record of listed images: %w", err)
	}
	l.saved = maps.Clone(l.pinned)
	return nil
}

// A listEntry is a fully qualified image name and its place in a file.
type listEntry struct {
	ref  string
	line int
}

// readList returns the images of a file, or an error and its line, if it has one.
func readList(path string) (entries []listEntry, line int, err error) {
	data, _, err := regularfile.ReadAll(path, maxListSize)
	if err != nil {
		return nil, 0, err
	}
	return parseList(data)
}

// parseList rejects a file as a whole, so that no word of a README.txt is mistaken for an image.
func parseList(data []byte) (entries []listEntry, line int, err error) {
	text, err := textfile.Decode(data)
	if err != nil {
		return nil, 0, err
	}

	for i, name := range strings.Split(string(text), "\n") {
		name, _, _ = strings.Cut(name, "#")
		name = strings.TrimSpace(name)
		if name == "" {
			continue
		}
		ref, err := reference.ParseDockerRef(name)
		if err != nil {
			return nil, i + 1, errors.New("not the name of an image, so none of the file's images is pulled")
		}
		entries = append(entries, listEntry{ref.String(), i + 1})
	}
	return entries, 0, nil
}
