package poddir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// A mark is an empty file in the pod's directory. Its name is one of these prefixes, and the ID of a container or a sandbox.
const (
	// interruptedPrefix means that the node stops that container or sandbox for its own reasons.
	interruptedPrefix = "interrupted-"
	// unsignalledPrefix means that this stop has not yet signalled the container. If the node dies now, the
	// container's work goes on.
	unsignalledPrefix = "unsignalled-"
	// oomKilledPrefix means that the kernel has logged an OOM kill in that container, which the runtime has missed.
	oomKilledPrefix = "oom-killed-"
)

// MarkInterrupted records that the node is about to stop all that runs in status, although the pod's work is not
// over. Call it before any hook or signal. Many programs exit with 0 on SIGTERM, so only the mark distinguishes
// such an exit from a success, and the caller may be killed before it sees the exit.
//
// It does nothing for a pod without a directory, which this kubelet has not started.
func (f *Dirs) MarkInterrupted(status *observed.Status) error {
	if !status.Running() {
		return nil
	}
	m, err := f.marks(status.UID)
	if err != nil || m.dir == "" {
		return err
	}

	var errs []error
	exists := map[string]bool{} // by ID, for all that the runtime has
	for i := range status.Containers {
		c := &status.Containers[i]
		exists[c.ID] = true
		runs := c.State == observed.Running || c.State == observed.Unknown
		if runs && !slices.Contains(m.interrupted, c.ID) {
			errs = append(errs, m.create(unsignalledPrefix, c.ID), m.create(interruptedPrefix, c.ID))
		}
	}
	for _, sandbox := range status.Sandboxes {
		exists[sandbox.GetId()] = true
		if sandbox == status.ReadySandbox() {
			errs = append(errs, m.create(interruptedPrefix, sandbox.GetId()))
		}
	}
	for _, id := range m.interrupted {
		if !exists[id] {
			errs = append(errs, m.clear(id))
		}
	}

	errs = append(errs, atomicfile.SyncDir(m.dir))
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("mark containers as interrupted: %w", err)
	}
	return nil
}

// MarkSignalled makes the interruption of a container final, if it has been marked. Call it before the signal.
func (f *Dirs) MarkSignalled(uid types.UID, containerID string) error {
	if !criconfig.IsPathElement(string(uid)) {
		return nil
	}
	return podMarks{dir: criconfig.PodDir(f.root, uid)}.remove(unsignalledPrefix, containerID)
}

// ClearUnusedMarks removes the marks of a stop that was abandoned: those of the containers that run in status and
// have not been signalled, and that of the ready sandbox. No stop of the pod may be in progress.
func (f *Dirs) ClearUnusedMarks(status *observed.Status) error {
	if !status.Running() {
		return nil
	}
	m, err := f.marks(status.UID)
	if err != nil {
		return err
	}

	var errs []error
	for i := range status.Containers {
		if c := &status.Containers[i]; c.State == observed.Running && slices.Contains(m.unsignalled, c.ID) {
			errs = append(errs, m.clear(c.ID))
		}
	}
	if id := status.ReadySandbox().GetId(); slices.Contains(m.interrupted, id) {
		errs = append(errs, m.clear(id))
	}
	return errors.Join(errs...)
}

// ReadMarks sets the Interrupted fields of a fresh inspection, according to [Dirs.MarkInterrupted].
func (f *Dirs) ReadMarks(status *observed.Status) error {
	hasExited := func(c observed.ContainerStatus) bool { return c.State == observed.Exited }
	if !slices.ContainsFunc(status.Containers, hasExited) {
		return nil
	}
	m, err := f.marks(status.UID)
	if err != nil {
		return err
	}

	status.Interrupted = true
	for i := range status.Containers {
		c := &status.Containers[i]
		c.Interrupted = hasExited(*c) && slices.Contains(m.interrupted, c.ID) && !m.succeededUndisturbed(c)
		status.Interrupted = status.Interrupted && slices.Contains(m.interrupted, c.SandboxID)
	}
	return nil
}

// podMarks are the marks of one pod.
type podMarks struct {
	dir                                 string   // empty if the pod has no directory
	interrupted, unsignalled, oomKilled []string // IDs
}

func (f *Dirs) marks(uid types.UID) (podMarks, error) {
	if !criconfig.IsPathElement(string(uid)) {
		return podMarks{}, nil
	}
	m := podMarks{dir: criconfig.PodDir(f.root, uid)}
	entries, err := os.ReadDir(m.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return podMarks{}, nil
	}
	if err != nil {
		return podMarks{}, fmt.Errorf("list interrupted containers: %w", err)
	}
	for _, e := range entries {
		if id, ok := strings.CutPrefix(e.Name(), interruptedPrefix); ok {
			m.interrupted = append(m.interrupted, id)
		}
		if id, ok := strings.CutPrefix(e.Name(), unsignalledPrefix); ok {
			m.unsignalled = append(m.unsignalled, id)
		}
		if id, ok := strings.CutPrefix(e.Name(), oomKilledPrefix); ok {
			m.oomKilled = append(m.oomKilled, id)
		}
	}
	return m, nil
}

// succeededUndisturbed reports whether a container has exited with 0 before the stop could affect it: it got no
// signal, and has no preStop hook that could have told it to exit.
func (m podMarks) succeededUndisturbed(c *observed.ContainerStatus) bool {
	hookMayStop := c.PreStop != nil && c.PreStop.Sleep == nil
	return c.ExitCode == 0 && !hookMayStop && slices.Contains(m.unsignalled, c.ID)
}

func (m podMarks) create(prefix, id string) error {
	return os.WriteFile(filepath.Join(m.dir, prefix+filepath.Base(id)), nil, 0o600)
}

// clear removes both marks of an ID. The order matters, because an interruption without the other mark is final.
func (m podMarks) clear(id string) error {
	if err := m.remove(interruptedPrefix, id); err != nil {
		return err
	}
	return m.remove(unsignalledPrefix, id)
}

func (m podMarks) remove(prefix, id string) error {
	err := os.Remove(filepath.Join(m.dir, prefix+filepath.Base(id)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
