package claimdata

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// HostFile is [HostDirectory] for a single file. The file is read and replaced as the only path of its directory.
func HostFile(path string) *Volume { return &Volume{Claim: path, Kind: File, Path: path} }

func (s *Session) locateFile(v *Volume) (place, error) {
	path := s.confine(v.Path)
	resolved, err := s.resolve(v, path)
	if err != nil {
		return place{}, err
	}
	found := place{path: filepath.Dir(resolved), file: filepath.Base(resolved)}
	if err := s.Disks.Check(path); err != nil {
		return found, err
	}
	if s.mounts().PointOf(resolved) == resolved {
		return found, fmt.Errorf("%s is a mount point, and Holdfast enters no mount: give the pod the path of the file that is mounted there", v.Path)
	}

	info, err := os.Stat(resolved)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return found, fmt.Errorf("%w: %s does not exist: mount its disk, or restore the file", errLost, path)
	case err != nil || info.Mode().IsRegular():
		return found, err
	}
	// A pod that starts while its file is missing gets a new directory at that path.
	if info.IsDir() {
		if empty, err := treetar.IsEmpty(treetar.Tree{Dir: resolved}); err == nil && empty {
			return found, fmt.Errorf("%w: %s is an empty directory: restore the file", errLost, path)
		}
	}
	return found, fmt.Errorf("%w: %s is no longer a regular file: move it away", ErrNoData, v.Path)
}

// prepareFile completes the stage of a File, whose new content is in dir.
func (c *Change) prepareFile(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if len(entries) != 1 || !entries[0].Type().IsRegular() {
		return errors.New("the backup does not have the file: select an earlier backup")
	}
	// The names differ if the file's path is a symlink now, or was one at the time of the backup.
	if name := entries[0].Name(); name != c.at.file {
		if err := os.Rename(filepath.Join(dir, name), filepath.Join(dir, c.at.file)); err != nil {
			return err
		}
	}
	if len(c.staged.created) == 0 {
		return nil
	}

	// The directory was missing. Its mode may be all that keeps the file secret, so it gets that of the backup.
	attributes, err := treetar.ReadAttributes(dir)
	if err == nil {
		_, err = treetar.Fill(c.staged.filesystem.pinned(), attributes, func() error { return nil })
	}
	return err
}
