package poddir

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// inLogs calls do with the pod log directory and the log's path relative to that directory. os.Root prevents
// symlinks from escaping the directory, which a pod may have mounted.
func (f *Dirs) inLogs(path string, do func(dir *os.Root, name string) error) error {
	name, ok := fspath.Rel(path, f.logs)
	if !ok {
		return fmt.Errorf("log %q is outside %q", path, f.logs)
	}
	dir, err := os.OpenRoot(f.logs)
	if err != nil {
		return err
	}
	err = do(dir, name)
	return errors.Join(err, dir.Close())
}

// LogSize returns the size of a log in bytes. A missing log is fs.ErrNotExist, and anything but a
// regular file is an error.
func (f *Dirs) LogSize(path string) (size int64, err error) {
	err = f.inLogs(path, func(dir *os.Root, name string) error {
		info, err := dir.Lstat(name)
		if err != nil {
			return err
		}
		if !info.Mode().IsRegular() {
			return fmt.Errorf("log %q is not a regular file", path)
		}
		size = info.Size()
		return nil
	})
	return size, err
}

// RotatedLogs returns the paths of a log's rotated files, compressed or not.
func (f *Dirs) RotatedLogs(path string) (rotated []string, err error) {
	err = f.inLogs(path, func(dir *os.Root, name string) error {
		entries, err := fs.ReadDir(dir.FS(), filepath.Dir(name))
		if err != nil {
			return err
		}
		for _, e := range entries {
			if strings.HasPrefix(e.Name(), filepath.Base(name)+".") {
				rotated = append(rotated, filepath.Join(filepath.Dir(path), e.Name()))
			}
		}
		return nil
	})
	return rotated, err
}

// RenameLog renames a log within its directory. If the target exists, it returns fs.ErrExist and
// changes nothing.
func (f *Dirs) RenameLog(from, to string) error {
	return f.inLogs(from, func(dir *os.Root, name string) error {
		// Unlike rename, link never replaces an existing file.
		next := filepath.Join(filepath.Dir(name), filepath.Base(to))
		if err := dir.Link(name, next); err != nil {
			return err
		}
		return dir.Remove(name)
	})
}

// RemoveFile removes a rotated log. A missing file is not an error.
func (f *Dirs) RemoveFile(path string) error {
	return f.inLogs(path, func(dir *os.Root, name string) error {
		if err := dir.Remove(name); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	})
}

// CompressLog replaces path with path.gz, preserving the mode.
func (f *Dirs) CompressLog(path string) error {
	return f.inLogs(path, func(dir *os.Root, name string) error {
		tmp := name + ".gz.tmp"
		if err := compress(dir, name, tmp); err != nil {
			if removeErr := dir.Remove(tmp); !errors.Is(removeErr, fs.ErrNotExist) {
				err = errors.Join(err, removeErr)
			}
			return err
		}
		if err := dir.Rename(tmp, name+".gz"); err != nil {
			return err
		}
		return dir.Remove(name)
	})
}

func compress(dir *os.Root, name, to string) error {
	in, err := dir.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	info, err := in.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%q is not a regular file", name)
	}
	out, err := dir.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, info.Mode().Perm())
	if err != nil {
		return err
	}
	zip := gzip.NewWriter(out)
	_, err = io.Copy(zip, in)
	return errors.Join(err, zip.Close(), out.Close())
}

// OpenLog opens a log for reading. A missing log is fs.ErrNotExist, and anything but a regular file is
// an error.
func (f *Dirs) OpenLog(path string) (*os.File, error) {
	name, ok := fspath.Rel(path, f.logs)
	if !ok {
		return nil, fmt.Errorf("log %q is outside %q", path, f.logs)
	}
	return openRegular(f.logs, name)
}
