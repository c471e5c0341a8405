package dirpool

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Contents are what a pool holds at one moment.
type Contents struct {
	// Initialized says that a volume was once made here. It tells a pool whose volumes
	// were removed from the bare mount point of a disk that is away.
	Initialized bool
	Volumes     map[string]*Volume // by name
	Trash       []string           // names
	Filesystem  Filesystem
}

// A Volume is one directory of a pool.
type Volume struct {
	Record
	Empty   bool  // no file is in it
	Counted bool  // the filesystem counts what it takes
	Used    int64 // bytes, if Counted
	Err     error // why it cannot be read; the rest may be missing then
}

// A Filesystem is the one that a pool is on, or will be.
type Filesystem struct {
	Device uint64 // as stat(2) has it
	// Size and Free are bytes, without those that are reserved for root.
	Size, Free int64
}

// Read returns what is in the pool; nothing if it does not exist yet. It takes a few
// system calls a volume, whatever is in them.
func (p Pool) Read() (Contents, error) {
	filesystem, err := readFilesystem(string(p))
	if err != nil {
		return Contents{}, err
	}
	names, _, err := list(string(p))
	if err != nil {
		return Contents{}, err
	}
	trash, hasTrash, err := list(p.trash(""))
	if err != nil {
		return Contents{}, err
	}
	c := Contents{Initialized: hasTrash || len(names) > 0, Volumes: map[string]*Volume{}, Trash: trash, Filesystem: filesystem}
	for _, name := range names {
		v := &Volume{}
		if v.Record, v.Err = readRecord(p.volume(name)); v.Err == nil {
			v.Used, v.Counted = v.used(p.Path(name))
			v.Empty, v.Err = isEmpty(p.Path(name))
		}
		c.Volumes[name] = v
	}
	return c, nil
}

// list returns the names of the volumes in dir, and whether dir exists.
func list(dir string) (names []string, exists bool, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, false, nil
	}
	for _, e := range entries {
		if e.IsDir() && strings.HasPrefix(e.Name(), Prefix) {
			names = append(names, e.Name())
		}
	}
	return names, true, err
}

func isEmpty(dir string) (bool, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return false, err
	}
	defer f.Close()
	if _, err = f.Readdirnames(1); errors.Is(err, io.EOF) {
		return true, nil
	}
	return false, err
}

// readFilesystem describes the filesystem of dir, or of the nearest folder above it
// that exists.
func readFilesystem(dir string) (Filesystem, error) {
	var file unix.Stat_t
	err := unix.Stat(dir, &file)
	if above := filepath.Dir(dir); errors.Is(err, fs.ErrNotExist) && above != dir {
		return readFilesystem(above)
	}
	if err != nil {
		return Filesystem{}, &fs.PathError{Op: "stat", Path: dir, Err: err}
	}
	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil {
		return Filesystem{}, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	block := uint64(disk.Bsize)
	return Filesystem{
		Device: file.Dev,
		Size:   int64((disk.Blocks - disk.Bfree + disk.Bavail) * block),
		Free:   int64(disk.Bavail * block),
	}, nil
}
