package podcgroup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// A freezer is the interface of one cgroup version for suspending processes.
type freezer struct {
	mount string

	// control is the file to which the value freeze or thaw is written.
	control, freeze, thaw string
	// state is the file that contains the text frozen once all processes are suspended.
	state, frozen string
}

// freezer returns the host's freezer, or false if that controller is not mounted.
func (t tree) freezer() (freezer, bool) {
	if t.unified {
		return freezer{mount: t.dirs[""], control: "cgroup.freeze", freeze: "1", thaw: "0", state: "cgroup.events", frozen: "frozen 1"}, true
	}
	mount, ok := t.dirs["freezer"]
	return freezer{mount: mount, control: "freezer.state", freeze: "FROZEN", thaw: "THAWED", state: "freezer.state", frozen: "FROZEN"}, ok
}

// Freeze suspends the processes of a pod, and returns once all of them have left their system calls. Processes
// that join its cgroup later are suspended too. The caller must Thaw the pod even after an error. A pod
// without a cgroup is not an error.
func (m *Manager) Freeze(ctx context.Context, uid types.UID) error {
	f, ok := m.tree.freezer()
	if !ok {
		return errors.New("the freezer cgroup controller is not mounted")
	}
	for _, group := range m.layout.Load().candidates(uid) {
		if err := f.freezeGroup(ctx, group); err != nil && !isRemoved(err) {
			return fmt.Errorf("freeze cgroup %s: %w", group, err)
		}
	}
	return nil
}

func (f freezer) freezeGroup(ctx context.Context, group string) error {
	dir := filepath.Join(f.mount, group)
	for attempt := 0; ; attempt++ {
		// Under v1 a process that was forking may be missed, until the request is repeated.
		if err := write(dir, f.control, f.freeze); err != nil {
			return err
		}
		state, err := os.ReadFile(filepath.Join(dir, f.state))
		if err != nil || strings.Contains(string(state), f.frozen) {
			return err
		}
		if !retry.Sleep(ctx, retry.Backoff(attempt, time.Millisecond, 100*time.Millisecond)) {
			return context.Cause(ctx)
		}
	}
}

// Thaw resumes the processes of a pod. A pod that is not frozen, or has no cgroup, is not an error.
func (m *Manager) Thaw(uid types.UID) error {
	f, ok := m.tree.freezer()
	if !ok {
		return nil
	}
	var errs []error
	for _, group := range m.layout.Load().candidates(uid) {
		if err := write(filepath.Join(f.mount, group), f.control, f.thaw); err != nil && !isRemoved(err) {
			errs = append(errs, fmt.Errorf("thaw cgroup %s: %w", group, err))
		}
	}
	return errors.Join(errs...)
}

// thawRecursively thaws a cgroup and its descendants, each of which can be frozen on its own.
func (t tree) thawRecursively(group string) error {
	f, ok := t.freezer()
	if !ok {
		return nil
	}
	return filepath.WalkDir(filepath.Join(f.mount, group), func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Name() == f.control {
			err = write(filepath.Dir(name), f.control, f.thaw)
		}
		if isRemoved(err) {
			return nil
		}
		return err
	})
}

// ThawAll thaws every pod that has a cgroup.
func (m *Manager) ThawAll(ctx context.Context) error {
	if err := m.Resolve(ctx); err != nil {
		return err
	}
	uids, err := m.List()
	errs := []error{err}
	for _, uid := range uids {
		errs = append(errs, m.Thaw(uid))
	}
	return errors.Join(errs...)
}

// HasProcesses reports whether any process is in the cgroups of a pod.
func (m *Manager) HasProcesses(uid types.UID) (bool, error) {
	for _, group := range m.layout.Load().candidates(uid) {
		if pids, err := m.tree.processes(group); err != nil || len(pids) > 0 {
			return len(pids) > 0, err
		}
	}
	return false, nil
}

// isRemoved reports whether err means that a cgroup does not exist, or was removed while it was open.
func isRemoved(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) }
