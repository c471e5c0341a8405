package clusterexport

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

// The files of an export, besides the files with objects.
const (
	// Script applies the objects.
	Script = "apply.sh"
	// ImageArchive contains Plan.Images, if there are any.
	ImageArchive = "images.tar"
)

// CheckTarget returns an error unless Write can create dir.
func CheckTarget(dir string) error {
	_, err := os.Lstat(dir)
	if err == nil {
		// The message does not suggest removing the directory, which may be a mount point or the node's root directory.
		return fmt.Errorf("%s exists: name a new directory, which the export creates", dir)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if _, err := os.Stat(filepath.Dir(dir)); err != nil {
		return fmt.Errorf("%w: create that directory, or mount its disk", err)
	}
	return nil
}

// Write creates dir, which only its owner can read, with the files of the plan and readme as
// README.txt. The files are staged in another directory, with which Write then calls finish. dir
// appears complete, and only if finish succeeds.
func (p *Plan) Write(dir string, readme []byte, finish func(staged string) error) (err error) {
	if err := CheckTarget(dir); err != nil {
		return err
	}
	staged, err := os.MkdirTemp(filepath.Dir(dir), ".holdfast-export-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, filetree.Remove(staged)) }()

	for _, f := range p.Files {
		content, err := f.marshal()
		if err != nil {
			return err
		}
		if err := atomicfile.Write(filepath.Join(staged, f.Name), content, 0o600); err != nil {
			return err
		}
	}
	if err := atomicfile.Write(filepath.Join(staged, Script), p.script(), 0o700); err != nil {
		return err
	}
	if err := atomicfile.Write(filepath.Join(staged, "README.txt"), readme, 0o600); err != nil {
		return err
	}

	if err := finish(staged); err != nil {
		return err
	}
	return os.Rename(staged, dir)
}
