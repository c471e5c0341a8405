// Package atomicfile replaces files so that a reader, or a crash, sees the old
// content or the new and never a part of either.
package atomicfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// Write replaces the file at path by data with permissions perm. It writes a
// temporary file beside it, syncs that and its folder, and renames it.
func Write(path string, data []byte, perm fs.FileMode) error {
	const room = 255 - len(".tmp--4294967295") // in a file's name, beside what CreateTemp adds
	dir, name := filepath.Dir(path), filepath.Base(path)
	f, err := os.CreateTemp(dir, ".tmp-"+name[:min(len(name), room)]+"-*")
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
