// Package atomicfile replaces files atomically: a reader sees the old content or the new, never a
// partial write. Except for [WriteUnsynced], that is also true after a crash.
//
// The new content is written under a temporary name in the same directory, and is then renamed.
package atomicfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// Write durably replaces the file at path with data and permissions perm.
func Write(path string, data []byte, perm fs.FileMode) error {
	return WriteFunc(path, perm, writeAll(data))
}

// WriteFunc is like Write, for content that fill writes as a stream. If fill returns an error, the
// file at path is left unchanged.
func WriteFunc(path string, perm fs.FileMode, fill func(io.Writer) error) error {
	err := replace(path, perm, fill, (*os.File).Sync)
	if err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// WriteUnsynced is like Write, but does not wait for the disk. After a power failure the file may be
// outdated, missing or empty.
func WriteUnsynced(path string, data []byte, perm fs.FileMode) error {
	skipSync := func(*os.File) error { return nil }
	return replace(path, perm, writeAll(data), skipSync)
}

func writeAll(data []byte) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	}
}

// replace fills a temporary file, calls sync on it, and renames it to path. After an error the
// temporary file is removed.
func replace(path string, perm fs.FileMode, fill func(io.Writer) error, sync func(*os.File) error) error {
	f, err := createTemp(path)
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}

	err = fill(f)
	if err == nil {
		err = f.Chmod(perm)
	}
	if err == nil {
		err = sync(f)
	}

	err = errors.Join(err, f.Close())

	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", path, err), os.Remove(f.Name()))
	}
	return nil
}

// createTemp creates a temporary file beside path. Its error omits the random name, which means
// nothing to the user.
func createTemp(path string) (*os.File, error) {
	const maxBase = 255 - len(".tmp--4294967295") // NAME_MAX minus what the temporary name adds
	name := filepath.Base(path)
	name = name[:min(len(name), maxBase)]

	f, err := os.CreateTemp(filepath.Dir(path), ".tmp-"+name+"-*")
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, pathErr.Err
	}
	return f, err
}

// Commit durably renames the open file f to path, which must be in the same directory. It is for
// callers that manage a temporary file themselves. It neither closes nor removes f.
func Commit(f *os.File, path string) error {
	if err := f.Sync(); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// Symlink creates or replaces the symbolic link at path. It first creates the link at temp, which
// must be on the same filesystem, and removes any link that a crash has left there. The change is
// durable only after [SyncDir].
func Symlink(target, path, temp string) error {
	if err := os.Remove(temp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Symlink(target, temp); err != nil {
		return err
	}
	return os.Rename(temp, path)
}

// SyncDir makes the creations, renames and removals inside dir durable.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	err = d.Sync()
	return errors.Join(err, d.Close())
}
