package conformance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// The storage classes of the node under test. The files in drivers name the first two.
const (
	directoryClass = "directory"
	diskClass      = "disk"
	blockClass     = "disk-block"
	oncePodClass   = "disk-once-pod"
)

const (
	// spareClasses is the number of aliases of the directory class, one for each combination of
	// settings that tests give their class.
	spareClasses = 8
	// diskSize is the size of each disk, in bytes. The driver's description must fit.
	diskSize = 64 << 20
)

func spareClass(i int) string { return fmt.Sprintf("%s-%d", directoryClass, i) }

// Storage is the directory pool and the disks of the storage suite.
type Storage struct {
	dir   string
	loops []blockdev.Loop // each is detached once it is closed and unmounted
}

// NewStorage creates a pool, and enough blank disks for every claim of the suite to get its own.
func NewStorage() (_ *Storage, err error) {
	dir, err := os.MkdirTemp("", "holdfast-conformance-storage-")
	if err != nil {
		return nil, err
	}
	s := &Storage{dir: dir}
	for class, count := range map[string]int{diskClass: 56, blockClass: 24, oncePodClass: 4} {
		for i := 0; i < count && err == nil; i++ {
			err = s.addDisk(class, i)
		}
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("create a disk: %w", err), s.Close())
	}
	return s, nil
}

func (s *Storage) addDisk(class string, i int) error {
	file := filepath.Join(s.dir, fmt.Sprintf("%s-%d.img", class, i))
	if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Truncate(file, diskSize), os.MkdirAll(filepath.Join(s.dir, class), 0o755)); err != nil {
		return err
	}
	loop, err := blockdev.OpenLoop(file, blockdev.LoopOptions{DirectIO: true})
	if err != nil {
		return err
	}
	s.loops = append(s.loops, loop)
	return os.Symlink(loop.Name(), filepath.Join(s.dir, class, fmt.Sprint(i)))
}

// Settings returns the section disks of the node's configuration.
func (s *Storage) Settings() map[string]any {
	aliases := make([]string, spareClasses)
	for i := range aliases {
		aliases[i] = spareClass(i)
	}
	return map[string]any{
		"directoryClassMap": map[string]any{
			directoryClass: map[string]any{"hostDir": filepath.Join(s.dir, directoryClass), "aliases": aliases},
		},
		"storageClassMap": map[string]any{
			diskClass:    map[string]any{"hostDir": filepath.Join(s.dir, diskClass)},
			blockClass:   map[string]any{"hostDir": filepath.Join(s.dir, blockClass), "volumeMode": "Block"},
			oncePodClass: map[string]any{"hostDir": filepath.Join(s.dir, oncePodClass), "accessMode": "ReadWriteOncePod"},
		},
	}
}

// Close removes the disks and the pool. The node must be gone.
func (s *Storage) Close() error {
	err := os.RemoveAll(s.dir) // the links first: another process may get a device's number
	for _, loop := range s.loops {
		err = errors.Join(err, loop.Close())
	}
	return err
}

// StorageImages returns the images of the storage suite. Its tests run commands on the host through
// nsenter, and use options of GNU dd. Busybox's nsenter and shell would run their own applets instead.
func StorageImages(ctx context.Context, b Binaries) ([]ociimage.Image, error) {
	images, err := baseImages(ctx, b)
	if err != nil {
		return nil, err
	}
	nsenter, err := hostFiles(ctx, map[string]string{"/bin/nsenter": "nsenter"})
	if err != nil {
		return nil, err
	}
	dd, err := hostFiles(ctx, map[string]string{"/bin/dd": "dd", "/bin/sh": "bash"})
	if err != nil {
		return nil, err
	}
	return named(map[string]ociimage.Image{
		agnhostImage: withFiles(images[agnhostImage], nsenter),
		busyboxImage: withFiles(images[busyboxImage], dd),
		dnsImage:     withFiles(images[dnsImage], dd),
		pauseImage:   images[pauseImage],
		nginxImage:   images[nginxImage],
	}), nil
}

// DriverFlags returns the flags that describe the classes to upstream's external storage tests.
func DriverFlags() ([]string, error) {
	var flags []string
	for _, class := range []string{directoryClass, diskClass} {
		file, err := filepath.Abs(filepath.Join("test", "conformance", "drivers", class+".yaml"))
		if err != nil {
			return nil, err
		}
		flags = append(flags, "--storage.testdriver="+file)
	}
	return flags, nil
}
