// Package poddir manages the kubelet's per-pod files: pod directories, hosts files, termination
// messages, the marks of interrupted containers, and log directories.
//
// It writes only below the kubelet's root, the pod log directory and the log link directory. A name
// that would escape them is an error. Methods may be called concurrently for different pods, but
// not for the same pod.
package poddir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// Dirs manages the directories of all pods.
type Dirs struct {
	root  string // the kubelet's root directory
	logs  string // the pod log directory
	links string // the log link directory; empty if none
}

// New returns a Dirs for the kubelet's root directory and the pod log directory.
func New(root, logs string) *Dirs { return &Dirs{root: root, logs: logs} }

// Create creates a pod's directory and its standard subdirectories.
func (f *Dirs) Create(uid types.UID) error {
	if err := checkNames(string(uid)); err != nil {
		return err
	}
	dir := criconfig.PodDir(f.root, uid)
	for _, sub := range []string{"volumes", "plugins", "containers"} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o750); err != nil {
			return err
		}
	}
	return nil
}

// NodeHosts returns the node's hosts file. A missing file is treated as empty.
func (f *Dirs) NodeHosts() ([]byte, error) {
	content, err := os.ReadFile("/etc/hosts")
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return content, err
}

// WriteHosts writes a pod's hosts file if it is missing or differs. An existing file is overwritten
// in place, because containers have it bind-mounted.
func (f *Dirs) WriteHosts(uid types.UID, content []byte) (string, error) {
	if err := checkNames(string(uid)); err != nil {
		return "", err
	}
	path := criconfig.HostsPath(f.root, uid)
	// The pod can write to the file, so it may be of any size.
	have, err := f.ReadIn(filepath.Dir(path), filepath.Base(path), int64(len(content)))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return path, atomicfile.Write(path, content, 0o644)
	case err == nil && bytes.Equal(have, content):
		return path, nil
	}

	if err := os.WriteFile(path, content, 0o644); err != nil { // containers of any user read it
		return path, err
	}
	return path, os.Chmod(path, 0o644)
}

// TerminationLog creates the empty termination message file for one attempt of a container. The
// file is world-writable, because the container's user is not known here. Only the previous
// attempt's file is retained, so that a crash loop does not use up the pod's ephemeral storage.
func (f *Dirs) TerminationLog(uid types.UID, container string, attempt int32) (string, error) {
	if err := checkNames(string(uid), container); err != nil {
		return "", err
	}
	dir := criconfig.ContainerDir(f.root, uid, container)
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return "", err
	}

	path := filepath.Join(dir, fmt.Sprint(attempt))
	// An existing file of this attempt belongs to a container that never ran. Remove it too, so that a
	// symlink is not followed.
	existing, err := os.ReadDir(dir)
	if err != nil {
		return "", err
	}

	previous := previousTerminationLog(existing, attempt)
	for _, e := range existing {
		if e.Name() == previous {
			continue
		}
		if err := os.Remove(filepath.Join(dir, e.Name())); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}

	file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o666)
	if err != nil {
		return "", err
	}
	err = file.Chmod(0o666) // undo the umask
	return path, errors.Join(err, file.Close())
}

// previousTerminationLog returns the name of the file of the attempt before this one, or "". The upstream
// kubelet gives these files random names, so after a switch that is the newest file.
func previousTerminationLog(files []fs.DirEntry, attempt int32) string {
	var newest string
	var modified time.Time
	for _, file := range files {
		if file.Name() == fmt.Sprint(attempt-1) {
			return file.Name()
		}
		info, err := file.Info()
		if err == nil && file.Name() != fmt.Sprint(attempt) && info.ModTime().After(modified) {
			newest, modified = file.Name(), info.ModTime()
		}
	}
	return newest
}

// checkNames rejects names that are not a single path element.
func checkNames(names ...string) error {
	for _, name := range names {
		if !criconfig.IsPathElement(name) {
			return fmt.Errorf("%q is not a valid directory name", name)
		}
	}
	return nil
}
