package hostpaths

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// kubeletDirs are the entries of a kubeletArea. The first entry shows which node owns the area.
var kubeletDirs = [...]string{"pods", "plugins", "plugins_registry", "device-plugins", "pod-resources", "seccomp"}

// A kubeletArea is the entries of /var/lib/kubelet that pods use.
type kubeletArea struct {
	standard string // /var/lib/kubelet, which gets a symlink for each of kubeletDirs
	own      string // the node's kubelet directory, to which the symlinks lead
}

func (kubeletArea) covers(path string) bool {
	return path == varLibKubelet || slices.ContainsFunc(kubeletDirs[:], func(name string) bool {
		return fspath.Within(path, varLibKubelet+"/"+name)
	})
}

func (a kubeletArea) substitute() string { return a.own }

func (a kubeletArea) owned() bool { return a.isLinked("pods") }

func (a kubeletArea) isLinked(name string) bool {
	path := filepath.Join(a.standard, name)
	own := filepath.Join(a.own, name)
	target, _ := os.Readlink(path)
	return target == own || sameFile(path, own)
}

func (a kubeletArea) claim() error {
	return locked(a.standard, func() error {
		if !a.owned() {
			// Any of these entries shows that another kubelet uses the directory, or has used it.
			for _, name := range []string{"pods", "config.yaml", "kubeconfig", "pki", "cpu_manager_state"} {
				if err := checkEmpty(filepath.Join(a.standard, name)); err != nil {
					return err
				}
			}
		}
		// A pod's DirectoryOrCreate may have left empty directories where the symlinks belong. They are
		// removed only after all entries have been found to be empty.
		var empty []string
		for _, name := range slices.DeleteFunc(slices.Clone(kubeletDirs[:]), a.isLinked) {
			dirs, err := emptyTree(filepath.Join(a.standard, name))
			if err != nil {
				return err
			}
			empty = append(empty, dirs...)
		}
		for _, dir := range slices.Backward(empty) {
			if err := os.Remove(dir); err != nil {
				return err
			}
		}
		return a.link()
	})
}

func (a kubeletArea) link() error {
	for _, name := range kubeletDirs {
		own := filepath.Join(a.own, name)
		if err := os.MkdirAll(own, 0o750); err != nil {
			return err
		}
		if a.isLinked(name) {
			continue
		}
		if err := os.Symlink(own, filepath.Join(a.standard, name)); err != nil {
			return err
		}
	}
	return nil
}

// emptyTree returns the directories from root down, parents first, or an *inUseError if it has anything
// else.
func emptyTree(root string) (dirs []string, err error) {
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case !d.IsDir():
			return &inUseError{root}
		}
		dirs = append(dirs, path)
		return nil
	})
	return dirs, err
}

func (a kubeletArea) release() error {
	var errs []error
	for _, name := range slices.Backward(kubeletDirs[:]) {
		path := filepath.Join(a.standard, name)
		if target, _ := os.Readlink(path); target == filepath.Join(a.own, name) {
			errs = append(errs, os.Remove(path))
		}
	}
	hadLinks := len(errs) > 0 // errs has an entry, possibly nil, for each symlink
	if hadLinks {
		_ = unix.Rmdir(a.standard) // fails if a pod has stored files of its own there
	}
	return errors.Join(errs...)
}
