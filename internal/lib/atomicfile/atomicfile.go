// Package atomicfile replaces files atomically: a reader sees the old content or the new, never a
// partial write, even after a crash.
package atomicfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// Write replaces the file at path with data and permissions perm. It writes and syncs a temporary
// file in the same directory, renames it, and syncs the directory.
func Write(path string, data []byte, perm fs.FileMode) error {
	const maxBase = 255 - len(".tmp--4294967295") // NAME_MAX minus what the temporary name adds
	dir := filepath.Dir(path)
	name := filepath.Base(path)
	f, err := os.CreateTemp(dir, ".tmp-"+name[:min(len(name), maxBase)]+"-*")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	_, err = f.Write(data)
	err = errors.Join(err, f.Chmod(perm), f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", path, err), os.Remove(f.Name()))
	}
	return syncDir(dir)
}

// syncDir makes the renames inside dir durable.
func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
