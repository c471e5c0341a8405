package podfiles

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/linux/diskusage"
)

// A scanner measures one pod. Its maps are rebuilt by each scan.
type scanner struct {
	cfg        *Config
	containers map[string]*container          // the running containers, by ID
	deleted    map[diskusage.FileID]time.Time // when each deleted file was first seen
}

// A container holds what does not change while a container runs.
type container struct {
	id       string
	name     string
	created  time.Time
	layer    diskusage.Mount  // its root filesystem; zero if unknown
	volumes  []ephemeral.Bind // the runtime's directories for the image's VOLUME instructions
	podFiles []ephemeral.Bind // the runtime's files for the whole pod
	// firstSizes has the bytes in each of volumes at its first measurement.
	firstSizes map[ephemeral.Bind]uint64
}

// scan measures a pod. work is how long that took, not counting the waits for the runtime and the scheduler.
func (s *scanner) scan(ctx context.Context, pod *v1.Pod) (u ephemeral.Usage, work time.Duration, err error) {
	running, err := s.inspect(ctx, pod)
	began := time.Now()
	// measure returns the usage of a file. It adds any error to err, unless the file does not exist.
	measure := func(path string) ephemeral.Amount {
		used, measureErr := diskusage.Measure(ctx, path, diskusage.Options{Background: true})
		if !errors.Is(measureErr, fs.ErrNotExist) {
			err = errors.Join(err, measureErr)
		}
		return ephemeral.Amount(used)
	}

	var messages ephemeral.Amount
	for _, path := range terminationLogs(s.cfg.Dir, pod) {
		messages = messages.Plus(measure(path))
	}
	u.Files = []ephemeral.File{
		{Name: "/etc/hosts", Amount: measure(criconfig.HostsPath(s.cfg.Dir, pod.UID))},
		{Name: "termination messages", Amount: messages},
	}

	u.ImageVolumes = map[string]ephemeral.Amount{}
	counted := map[string]bool{}
	for _, c := range running {
		for _, b := range c.volumes {
			used, waited, walkErr := s.walk(ctx, b.HostPath)
			err = errors.Join(err, walkErr)
			began = began.Add(waited)
			u.ImageVolumes[c.id] = u.ImageVolumes[c.id].Plus(used)
			u.Declared = append(u.Declared, c.describe(b, used))
		}
		for _, b := range c.podFiles {
			if !counted[b.HostPath] {
				counted[b.HostPath] = true
				used := measure(b.HostPath)
				u.Files = append(u.Files, ephemeral.File{Name: b.ContainerPath, Runtime: true, Amount: used})
			}
		}
	}

	u.Deleted = s.deletedFiles(ctx, pod, running)
	u.Time = time.Now()
	return u, u.Time.Sub(began), err
}

// walk measures a directory, and returns how long it waited for its turn. A missing directory is empty.
func (s *scanner) walk(ctx context.Context, dir string) (used ephemeral.Amount, waited time.Duration, err error) {
	queued := time.Now()
	err = s.cfg.Walks.Ephemeral(ctx, dir, func() error {
		waited = time.Since(queued)
		usage, err := diskusage.Measure(ctx, dir, diskusage.Options{Background: true})
		used = ephemeral.Amount(usage)
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return used, waited, err
}

// terminationLogs returns the paths of the termination message files of all of a pod's containers.
func terminationLogs(root string, pod *v1.Pod) (paths []string) {
	top := criconfig.ContainerDir(root, pod.UID, "")
	dirs, _ := os.ReadDir(top) // the pod's directory may not exist yet
	for _, dir := range dirs {
		files, _ := os.ReadDir(filepath.Join(top, dir.Name())) // the directory may have been removed
		for _, file := range files {
			paths = append(paths, filepath.Join(top, dir.Name(), file.Name()))
		}
	}
	return paths
}

// inspect returns a pod's running containers. It queries the runtime only for new ones.
func (s *scanner) inspect(ctx context.Context, pod *v1.Pod) (running []*container, err error) {
	status, _ := s.cfg.Statuses.Get(pod.UID) // a failed inspection still returns the last known status

	known := s.containers
	s.containers = map[string]*container{}
	for i := range status.Containers {
		c := &status.Containers[i]
		if c.State != observed.Running {
			continue
		}
		found := known[c.ID]
		if found == nil {
			layout, layoutErr := s.cfg.Runtime.ContainerLayout(ctx, c.ID)
			if layoutErr != nil {
				err = errors.Join(err, layoutErr)
				continue
			}
			found = newContainer(c, layout)
		}
		s.containers[c.ID] = found
		running = append(running, found)
	}
	return running, err
}

// newContainer selects the binds that the runtime created. Runtimes store them below a directory
// named after the ID of the container or its sandbox. The path of a pod's volume has no such directory.
func newContainer(status *observed.ContainerStatus, layout ephemeral.Layout) *container {
	c := &container{id: status.ID, name: status.Name, created: status.CreatedAt, firstSizes: map[ephemeral.Bind]uint64{}}
	// Only an overlay root counts as the container's layer. Any other root may be shared: a privileged
	// container can switch to the host's root.
	if root, err := diskusage.RootMount(layout.PID); err == nil && root.Type == "overlay" {
		c.layer = root
	}
	for _, b := range layout.Binds {
		switch {
		case isBelow(b.HostPath, status.ID) && isOnDisk(b.HostPath):
			c.volumes = append(c.volumes, b)
		case isBelow(b.HostPath, status.SandboxID) && isOnDisk(b.HostPath):
			c.podFiles = append(c.podFiles, b)
		}
	}
	return c
}

// isBelow reports whether path has an ancestor named dir.
func isBelow(path, dir string) bool { return dir != "" && strings.Contains(path, "/"+dir+"/") }

func isOnDisk(path string) bool {
	var disk unix.Statfs_t
	err := unix.Statfs(path, &disk)
	return err == nil && disk.Type != unix.TMPFS_MAGIC
}

// deletedFiles returns the deleted files that the processes of a pod's containers still have
// open in the pod's ephemeral storage.
func (s *scanner) deletedFiles(ctx context.Context, pod *v1.Pod, running []*container) (all []ephemeral.DeletedFile) {
	before := s.deleted
	s.deleted = map[diskusage.FileID]time.Time{}
	for _, c := range running {
		pids, _ := s.cfg.Processes(pod, c.id) // the container may have exited
		for _, f := range diskusage.DeletedFiles(ctx, pids...) {
			found, inEphemeralStorage := place(pod, running, f.Mount)
			_, counted := s.deleted[f.ID]
			if counted || !inEphemeralStorage {
				continue
			}
			since, seen := before[f.ID]
			if !seen {
				since = time.Now()
			}
			s.deleted[f.ID] = since
			found.Since = since
			found.Bytes = f.Bytes
			all = append(all, found)
		}
	}
	return all
}

// place returns the emptyDir or the container that a mount belongs to, if any.
func place(pod *v1.Pod, running []*container, m diskusage.Mount) (ephemeral.DeletedFile, bool) {
	emptyDirs := "/" + string(pod.UID) + "/volumes/" + string(podvolumes.EmptyDir) + "/"
	if _, rest, ok := strings.Cut(m.Root, emptyDirs); ok {
		name, _, _ := strings.Cut(rest, "/") // the rest is a subPath
		return ephemeral.DeletedFile{Volume: name}, true
	}

	i := slices.IndexFunc(running, func(c *container) bool {
		inImageVolume := len(c.volumes) > 0 && isBelow(m.Root, c.id)
		return m == c.layer || inImageVolume
	})
	if i < 0 {
		return ephemeral.DeletedFile{}, false
	}
	return ephemeral.DeletedFile{ContainerID: running[i].id}, true
}
