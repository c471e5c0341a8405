package poddir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// WithLinks returns a Dirs that also maintains a symlink to each container's log in dir, as the
// upstream kubelet does in /var/log/containers. Log shippers find logs there and parse the pod and
// container from the link's name. An empty dir disables links.
func (f *Dirs) WithLinks(dir string) *Dirs {
	return &Dirs{root: f.root, logs: f.logs, links: dir}
}

// LinkLog creates the link POD_NAMESPACE_CONTAINER-ID.log to the log at path. The link is removed with the
// log. A missing log is created first, because a log shipper may never retry a dangling link.
func (f *Dirs) LinkLog(pod *v1.Pod, container, id, path string) error {
	if f.links == "" {
		return nil
	}
	const suffix, longestName = ".log", 255
	name := pod.Name + "_" + pod.Namespace + "_" + container + "-" + id
	name = name[:min(len(name), longestName-len(suffix))] + suffix
	if err := checkNames(name); err != nil {
		return err
	}
	if err := os.MkdirAll(f.links, 0o755); err != nil {
		return err
	}
	if err := f.inLogs(path, createLog); err != nil {
		return err
	}
	link := filepath.Join(f.links, name)
	// A truncated name may collide with that of the container's previous run.
	if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Symlink(path, link)
}

// createLog creates an empty log with the mode that the runtime would give it, unless it exists.
func createLog(dir *os.Root, name string) error {
	log, err := dir.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o640)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return log.Close()
}

// unlink removes the links to path and to anything below it. Links are removed before their logs,
// so that a crash leaves no link that would never be cleaned up.
func (f *Dirs) unlink(path string) error {
	if f.links == "" {
		return nil
	}
	entries, err := os.ReadDir(f.links)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	errs := []error{err}
	for _, e := range entries {
		link := filepath.Join(f.links, e.Name())
		target, err := os.Readlink(link)
		if err != nil {
			continue // not a link
		}
		if !fspath.Within(target, path) {
			continue // a link to another log
		}
		if err := os.Remove(link); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
