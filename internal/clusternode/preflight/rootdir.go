package preflight

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
)

// The errors of LockRootDir, for errors.Is.
var (
	// ErrUpstream is returned for a directory that an upstream kubelet used.
	ErrUpstream = errors.New("an upstream kubelet has used this directory")
	// ErrNewer is returned for a directory that a newer Holdfast used.
	ErrNewer = errors.New("written by a newer Holdfast")
	// ErrRunning is returned for a directory that another process has locked.
	ErrRunning = errors.New("another node agent is running here")
)

const (
	markFile = "holdfast.json"
	lockFile = "holdfast.lock"
	// version is the version of the directory layout.
	version = 1
	maxMark = 4 << 10 // bytes
)

// mark is the content of markFile.
type mark struct {
	Version int `json:"version"`
}

// traces are the paths that an upstream kubelet leaves in its root directory. Files that kubeadm
// and packages create before the first start (config.yaml, kubeadm-flags.env, pki) do not count.
var traces = []struct {
	path string
	// nonEmpty is set for a directory that counts only if it has entries.
	nonEmpty bool
	// upstreamOnly is set if Holdfast never writes the path, so that it counts even in a directory
	// with Holdfast's marker.
	upstreamOnly bool
}{
	{path: "cpu_manager_state", upstreamOnly: true},
	{path: "memory_manager_state", upstreamOnly: true},
	{path: "allocated_pods_state", upstreamOnly: true},
	{path: "actuated_pods_state", upstreamOnly: true},
	{path: "device-plugins/kubelet_internal_checkpoint"},
	{path: "pods", nonEmpty: true},
	{path: "plugins_registry", nonEmpty: true},
	{path: "plugins", nonEmpty: true},
	{path: "pod-resources", nonEmpty: true},
}

// LockRootDir locks the existing directory dir until release is called or this process exits. It
// creates holdfast.lock and the versioned marker holdfast.json.
//
// It rejects a directory that an upstream kubelet or a newer Holdfast has used, rather than adopt
// it partially. Errors name the directory, the finding and the remedy.
func LockRootDir(dir string) (release func() error, err error) {
	lock, err := takeLock(dir)
	if err != nil {
		return nil, err
	}
	if err := adopt(dir); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return lock.Close, nil
}

func adopt(dir string) error {
	marked, err := inspect(dir)
	if err != nil || marked {
		return err
	}
	data, err := json.Marshal(mark{version})
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, markFile), append(data, '\n'), 0o644)
}

// inspect validates dir and reports whether it has Holdfast's marker.
func inspect(dir string) (marked bool, err error) {
	path := filepath.Join(dir, markFile)
	data, _, err := regularfile.ReadAll(path, maxMark)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return false, fmt.Errorf("root directory: %w", err)
	default:
		marked = true
		if err := readMark(path, data); err != nil {
			return false, err
		}
	}
	found, err := findTraces(dir, marked)
	if err != nil {
		return false, fmt.Errorf("root directory: %w", err)
	}
	if len(found) > 0 {
		return false, fmt.Errorf("%s: %w: it contains %s. Use another directory (--root-dir /var/lib/holdfast-kubelet), or drain the node, stop that kubelet, move the directory away (mv %s %s.upstream) and start again",
			dir, ErrUpstream, strings.Join(found, ", "), dir, filepath.Clean(dir))
	}
	return marked, nil
}

func readMark(path string, data []byte) error {
	var m mark
	if err := json.Unmarshal(data, &m); err != nil || m.Version < 1 {
		return fmt.Errorf("%s is damaged (%.60q): write {\"version\":%d} into it if Holdfast alone has used this directory", path, data, version)
	}
	if m.Version > version {
		return fmt.Errorf("%s has version %d and this binary reads up to %d: %w (use that newer version)", path, m.Version, version, ErrNewer)
	}
	return nil
}

func findTraces(dir string, marked bool) (found []string, err error) {
	for _, t := range traces {
		if marked && !t.upstreamOnly {
			continue
		}
		path := filepath.Join(dir, filepath.FromSlash(t.path))
		if t.nonEmpty {
			entries, err := os.ReadDir(path)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
			if len(entries) > 0 {
				found = append(found, fmt.Sprintf("%s/ with %s", t.path, entries[0].Name()))
			}
			continue
		}
		switch _, err := os.Lstat(path); {
		case err == nil:
			found = append(found, t.path)
		case !errors.Is(err, fs.ErrNotExist):
			return nil, err
		}
	}
	return found, nil
}

func takeLock(dir string) (io.Closer, error) {
	path := filepath.Join(dir, lockFile)
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the root directory: %w", err)
	}
	lock, err := filelock.Take(f)
	if errors.Is(err, filelock.ErrHeld) {
		holder, _, _ := regularfile.ReadAll(path, 32) // only for the message
		return nil, fmt.Errorf("%s: %w as process %s: stop that one, or give this one another --root-dir", dir, ErrRunning, strings.TrimSpace(string(holder)))
	}
	if err != nil {
		return nil, fmt.Errorf("lock the root directory: %w", err)
	}
	err = f.Truncate(0)
	if err == nil {
		_, err = fmt.Fprintln(f, os.Getpid())
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("write %s: %w", path, err), lock.Close())
	}
	return lock, nil
}
