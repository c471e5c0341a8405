package poddir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	v1 "k8s.io/api/core/v1"
)

// WithLinks returns folders that also keep a link to each container's log in dir, as
// upstream's kubelet does in /var/log/containers. Log shippers find logs there, and
// read from a link's name whose they are. Empty: there are no links.
func (f *Dirs) WithLinks(dir string) *Dirs {
	return &Dirs{root: f.root, logs: f.logs, links: dir}
}

// LinkLog makes the link POD_NAMESPACE_CONTAINER-ID.log to the log at path, which need
// not be there yet. The link is removed with the log.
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
	link := filepath.Join(f.links, name)
	// A name that was cut may be that of the container's run before.
	if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Symlink(path, link)
}

// unlink removes the links to path and to what is below it. Links go before their
// logs, so that a crash leaves none that nothing would remove.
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
		if err != nil || target != path && !strings.HasPrefix(target, path+"/") {
			continue // no link, or another's
		}
		if err := os.Remove(link); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
