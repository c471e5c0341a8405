package dirpool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// CheckUnmounted returns an error that matches ErrMounted if this process can see a mount of a volume
// or inside it, other than that of its image file.
func (p Pool) CheckUnmounted(name string) error {
	mounts, err := diskprobe.Mounts()
	if err != nil {
		return fmt.Errorf("read the mount table: %w", err)
	}
	byID := map[int]*mountinfo.Info{}
	for _, m := range mounts {
		byID[m.ID] = m
	}
	data, err := locate(p.volume(name), byID)
	if err != nil {
		return fmt.Errorf("locate %s: %w", p.volume(name), err)
	}
	data.path = filepath.Join(data.path, dataDir)

	imageDevice := image(p.volume(name)).device()
	for _, m := range mounts {
		source := locationIn(m, m.Mountpoint)
		// The image file's own mount has the root "/". Any other root is that of a bind mount.
		bindsImage := source.device == imageDevice && m.Root != "/"
		parent := byID[m.Parent]
		isInsideData := parent != nil && data.contains(locationIn(parent, m.Mountpoint))
		if bindsImage || data.contains(source) || isInsideData {
			return fmt.Errorf("%w at %s", ErrMounted, m.Mountpoint)
		}
	}
	return nil
}

// A location identifies a directory by its filesystem and its whole path there, whichever mount leads to it. A part
// of a path would identify nothing, because a pod can repeat any names in its own volume, and mount them with subPath.
type location struct {
	device uint64
	path   string
}

func (l location) contains(other location) bool {
	return l.device == other.device && fspath.Within(other.path, l.path)
}

// locationIn returns the location of a path that leads into the mount m.
func locationIn(m *mountinfo.Info, path string) location {
	return location{unix.Mkdev(uint32(m.Major), uint32(m.Minor)), filepath.Join(m.Root, strings.TrimPrefix(path, m.Mountpoint))}
}

// locate returns the location of dir, which need not exist: a pod may still have a mount of a deleted directory.
func locate(dir string, byID map[int]*mountinfo.Info) (location, error) {
	f, err := os.OpenFile(dir, unix.O_PATH, 0)
	if parent := filepath.Dir(dir); errors.Is(err, fs.ErrNotExist) && parent != dir {
		l, err := locate(parent, byID)
		l.path = filepath.Join(l.path, filepath.Base(dir))
		return l, err
	}
	if err != nil {
		return location{}, err
	}
	defer f.Close()

	id, err := filetree.MountID(f)
	if err != nil {
		return location{}, err
	}
	resolved, err := os.Readlink(fmt.Sprint("/proc/self/fd/", f.Fd()))
	if err != nil {
		return location{}, err
	}
	m := byID[int(id)]
	if m == nil {
		return location{}, errors.New("its mount is not in the mount table")
	}
	return locationIn(m, resolved), nil
}
