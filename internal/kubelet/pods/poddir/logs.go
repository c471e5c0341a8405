package poddir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// CreateLogDir creates a container's log directory, or the pod's if container is empty.
func (f *Dirs) CreateLogDir(namespace, name string, uid types.UID, container string) error {
	dir, err := f.logDir(namespace, name, uid)
	if err != nil {
		return err
	}
	if container != "" {
		if err := checkNames(container); err != nil {
			return err
		}
		dir = filepath.Join(dir, container)
	}
	return os.MkdirAll(dir, 0o755) // log shippers of any user read it
}

// LastAttempt returns the container's highest attempt number that has a log, including rotated
// logs.
func (f *Dirs) LastAttempt(namespace, name string, uid types.UID, container string) (int32, bool) {
	dir, err := f.logDir(namespace, name, uid)
	if err != nil {
		return 0, false
	}
	entries, err := os.ReadDir(filepath.Join(dir, container))
	if err != nil {
		return 0, false
	}
	last := int32(0)
	found := false
	for _, e := range entries {
		number, _, ok := strings.Cut(e.Name(), ".log")
		n, err := strconv.ParseInt(number, 10, 32)
		if ok && err == nil && n >= 0 {
			last = max(last, int32(n))
			found = true
		}
	}
	return last, found
}

// RemoveLog removes a container's log and its rotated files. A path outside the log directory is an
// error.
func (f *Dirs) RemoveLog(path string) error {
	if !fspath.Within(path, f.logs) {
		return fmt.Errorf("log %q is outside %q", path, f.logs)
	}
	if err := f.unlink(path); err != nil {
		return err
	}
	entries, err := os.ReadDir(filepath.Dir(path))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var errs []error
	for _, e := range entries {
		if name := filepath.Base(path); e.Name() == name || strings.HasPrefix(e.Name(), name+".") {
			errs = append(errs, os.Remove(filepath.Join(filepath.Dir(path), e.Name())))
		}
	}
	return errors.Join(errs...)
}

// RemoveLogs removes a pod's log directory.
func (f *Dirs) RemoveLogs(namespace, name string, uid types.UID) error {
	dir, err := f.logDir(namespace, name, uid)
	if err != nil {
		return err
	}
	return f.removeLogDir(dir)
}

func (f *Dirs) removeLogDir(dir string) error {
	if err := f.unlink(dir); err != nil {
		return err
	}
	return filetree.Remove(dir)
}

// SweepLogs removes the log directories of all unknown pods. Entries that are not named like a
// pod's log directory are left alone.
func (f *Dirs) SweepLogs(known func(types.UID) bool) error {
	entries, err := os.ReadDir(f.logs)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var errs []error
	for _, e := range entries {
		// A pod's log directory is named NAMESPACE_NAME_UID. No component contains an underscore.
		parts := strings.Split(e.Name(), "_")
		isPodLogDir := e.IsDir() && len(parts) == 3 && parts[2] != ""
		if !isPodLogDir || known(types.UID(parts[2])) {
			continue
		}
		errs = append(errs, f.removeLogDir(filepath.Join(f.logs, e.Name())))
	}
	return errors.Join(errs...)
}

func (f *Dirs) logDir(namespace, name string, uid types.UID) (string, error) {
	if err := checkNames(namespace, name, string(uid)); err != nil {
		return "", err
	}
	return criconfig.LogDir(f.logs, namespace, name, uid), nil
}
