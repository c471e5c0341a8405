package poddir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// markPrefix, followed by the ID of a container or a sandbox, names an empty file in the pod's directory. The
// file is a mark: the node has stopped that container or sandbox for its own reasons.
const markPrefix = "interrupted-"

// MarkInterrupted records that the node is about to stop all that runs in status, although the pod's work is not
// over. Call it before any hook or signal. Many programs exit with 0 on SIGTERM, so only the mark distinguishes
// such an exit from a success, and the caller may be killed before it sees the exit.
//
// It does nothing for a pod without a directory, which this kubelet has not started.
func (f *Dirs) MarkInterrupted(status *observed.Status) error {
	if !status.Running() {
		return nil
	}
	dir, marks, err := f.marks(status)
	if err != nil || dir == "" {
		return err
	}

	running := map[string]bool{} // by ID, for all that the runtime has
	for i := range status.Containers {
		c := &status.Containers[i]
		running[c.ID] = c.State == observed.Running || c.State == observed.Unknown
	}
	for _, sandbox := range status.Sandboxes {
		running[sandbox.GetId()] = sandbox == status.ReadySandbox()
	}

	var errs []error
	for _, id := range marks {
		if _, exists := running[id]; !exists {
			errs = append(errs, os.Remove(filepath.Join(dir, markPrefix+id)))
		}
	}
	for id, runs := range running {
		if runs {
			errs = append(errs, os.WriteFile(filepath.Join(dir, markPrefix+filepath.Base(id)), nil, 0o600))
		}
	}
	errs = append(errs, atomicfile.SyncDir(dir))
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("mark containers as interrupted: %w", err)
	}
	return nil
}

// ReadMarks sets the Interrupted fields of a fresh inspection, according to [Dirs.MarkInterrupted].
func (f *Dirs) ReadMarks(status *observed.Status) error {
	hasExited := func(c observed.ContainerStatus) bool { return c.State == observed.Exited }
	if !slices.ContainsFunc(status.Containers, hasExited) {
		return nil
	}
	_, marks, err := f.marks(status)
	if err != nil {
		return err
	}

	status.Interrupted = true
	for i := range status.Containers {
		c := &status.Containers[i]
		c.Interrupted = hasExited(*c) && slices.Contains(marks, c.ID)
		status.Interrupted = status.Interrupted && slices.Contains(marks, c.SandboxID)
	}
	return nil
}

// marks returns a pod's directory and the IDs that are marked in it. dir is empty if the pod has none.
func (f *Dirs) marks(status *observed.Status) (dir string, ids []string, err error) {
	if !criconfig.IsPathElement(string(status.UID)) {
		return "", nil, nil
	}
	dir = criconfig.PodDir(f.root, status.UID)
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil, nil
	}
	if err != nil {
		return "", nil, fmt.Errorf("list interrupted containers: %w", err)
	}
	for _, e := range entries {
		if id, ok := strings.CutPrefix(e.Name(), markPrefix); ok {
			ids = append(ids, id)
		}
	}
	return dir, ids, nil
}
