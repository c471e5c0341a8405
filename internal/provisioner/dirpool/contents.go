package dirpool

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Contents is a snapshot of a pool.
type Contents struct {
	// Initialized indicates that a volume was ever created here. It distinguishes a pool whose
	// volumes were removed from the bare mount point of an unmounted disk.
	Initialized bool
	Volumes     map[string]*Volume // by name
	Deleted     map[string]*Volume // the trash, by name
	Purging     []string           // the names of the volumes that are being erased for good
	Filesystem  Filesystem
}

// A Volume is one directory of a pool.
type Volume struct {
	Record
	// Empty indicates that the volume contains no file.
	Empty bool
	// Counted indicates that the filesystem accounts for the volume's usage.
	Counted bool
	// Used is that usage in bytes. It is 0 unless Counted is set.
	Used int64
	// Enforced indicates that the recorded Limit is in effect. A copy of a volume has lost its quota.
	Enforced bool
	// Detached indicates an image file that is not mounted, so that Empty and Used are unknown.
	Detached bool
	// Reservation is set for an image file.
	Reservation
	// Age is how long a deleted volume is known to have been in the trash. See [Pool.SaveAge].
	Age time.Duration
	// Created is when the directory of a deleted volume was created, if its filesystem records that.
	Created time.Time
	// Err is the reason why the volume cannot be read. Other fields may then be unset.
	Err error
}

// A Filesystem is the filesystem that contains a pool, or will once the pool is created.
type Filesystem struct {
	Device uint64 // st_dev of stat(2)
	// Size and Free are in bytes, and exclude the blocks reserved for root.
	Size, Free int64
	// Inodes and FreeInodes are 0 where their number is not limited.
	Inodes, FreeInodes int64
}

// Read returns the contents of the pool, which are empty if it does not exist yet. It costs a few
// system calls per volume, regardless of the volume's size.
func (p Pool) Read() (Contents, error) {
	filesystem, err := readFilesystem(string(p))
	if err != nil {
		return Contents{}, err
	}
	names, _, err := list(string(p))
	if err != nil {
		return Contents{}, err
	}

	purging, hasPurgingDir, err := list(p.purging(""))
	if err != nil {
		return Contents{}, err
	}
	deleted, _, err := list(p.deleted(""))
	if err != nil {
		return Contents{}, err
	}

	_, errMarker := os.Lstat(p.markerFile())
	c := Contents{
		Initialized: hasPurgingDir || len(names) > 0 || errMarker == nil,
		Volumes:     map[string]*Volume{},
		Deleted:     map[string]*Volume{},
		Purging:     purging,
		Filesystem:  filesystem,
	}
	for _, name := range names {
		c.Volumes[name] = readVolume(p.volume(name))
	}

	for _, name := range deleted {
		v := readVolume(p.deleted(name))
		v.Age = readAge(p.deleted(name), v.Deleted)
		v.Created = BirthTime(p.deleted(name))
		c.Deleted[name] = v
	}
	return c, nil
}

func readVolume(dir string) *Volume {
	v := &Volume{}
	data := filepath.Join(dir, dataDir)
	v.Record, v.Err = readRecord(dir)
	if v.Err != nil {
		return v
	}

	v.measure(data)
	if v.Limit == ImageFile {
		v.Reservation = image(dir).reservation()
		v.Detached = !image(dir).mounted()
		if v.Detached {
			return v
		}
		data = image(dir).data()
	}
	v.Empty, v.Err = isEmpty(data)
	return v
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

// readFilesystem describes the filesystem of dir, or of its nearest existing ancestor.
func readFilesystem(dir string) (Filesystem, error) {
	var file unix.Stat_t
	err := unix.Stat(dir, &file)
	if parent := filepath.Dir(dir); errors.Is(err, fs.ErrNotExist) && parent != dir {
		return readFilesystem(parent)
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
		Device:     file.Dev,
		Size:       int64((disk.Blocks - disk.Bfree + disk.Bavail) * block),
		Free:       int64(disk.Bavail * block),
		Inodes:     int64(disk.Files),
		FreeInodes: int64(disk.Ffree),
	}, nil
}

// BirthTime returns when a file was created, or the zero time if that is unknown.
func BirthTime(path string) time.Time {
	var stat unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BTIME, &stat)
	if err != nil || stat.Mask&unix.STATX_BTIME == 0 {
		return time.Time{}
	}
	return time.Unix(stat.Btime.Sec, int64(stat.Btime.Nsec)).UTC()
}
