package nodestate

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// A lister adds the files of directories to a State.
type lister struct {
	*State
	Options
}

// addDir lists the files under dir, with the prefix name. It follows symlinks, as the directory's consumers do. links
// are the real paths of the symlinks that have led to dir.
//
// Owners who come from Compose keep data next to their manifests. Such a directory is a volume, with backups of its
// own, so it is omitted here. The same goes for the target of a symlink, unless either has manifests.
func (l lister) addDir(dir, name string, links []string) error {
	top, dir := dir, fspath.Real(dir) // the walk would not follow a link
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if l.OmitGit && d.Name() == archive.GitDir {
			l.Omit(path, "snapshots omit git's own files, and a restore leaves them in place")
			if d.IsDir() {
				return fs.SkipDir
			}
			return nil
		}

		below, _ := fspath.Rel(path, dir)
		nameInBackup := filepath.Join(name, below)
		isVolume := slices.Contains(l.Host.Writable, path) || slices.Contains(l.Host.Writable, filepath.Join(top, below))
		isLink := d.Type() == fs.ModeSymlink
		info, err := os.Stat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist) && isLink:
			l.Omit(path, "it is a dangling symlink")
		case errors.Is(err, fs.ErrNotExist):
			// The entry was the temporary file of a concurrent write.
		case err != nil:
			return err
		case info.IsDir() && isLink:
			return l.addLink(path, nameInBackup, append(slices.Clip(links), path))
		case info.IsDir() && path != dir && isVolume && !hasManifests(path):
			return fs.SkipDir
		case info.IsDir(), strings.HasPrefix(d.Name(), tempfile.Prefix):
			// A backup contains neither entries for directories nor its own temporary files.
		case !info.Mode().IsRegular():
			l.Omit(path, "it is not a regular file")
		case slices.Contains(l.Backups, path):
			l.Omit(path, "it is a backup")
		default:
			l.Files = append(l.Files, File{Name: nameInBackup, Path: path})
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read %s: %w", dir, err)
	}
	return nil
}

// addLink is addDir for a symlink to a directory, which is the last of links.
func (l lister) addLink(link, name string, links []string) error {
	target := fspath.Real(link)
	switch {
	case slices.ContainsFunc(links, func(followed string) bool { return fspath.Within(followed, target) }):
		l.Omit(link, "it is a symlink to a directory above it")
	case strings.HasPrefix(filepath.Base(link), ".") || !hasManifests(target):
		l.Omit(link, "it is a symlink to a directory from which the node reads no manifest")
	default:
		return l.addDir(link, name, links)
	}
	return nil
}

// hasManifests reports whether a manifest or a chart may be below a directory. Data often has JSON and YAML files too.
func hasManifests(dir string) (found bool) {
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error { // The function returns no error.
		if found = err == nil && manifest.IsManifest(d.Name()) && mentionsAPIVersion(path); found {
			return fs.SkipAll
		}
		return nil
	})
	return found
}

// mentionsAPIVersion reads only the beginning of a file.
func mentionsAPIVersion(path string) bool {
	const limit = 1 << 20
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return false
	}
	file, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0) // A pod may replace the file by a named pipe.
	if err != nil {
		return false
	}
	defer file.Close()
	data, _ := io.ReadAll(io.LimitReader(file, limit)) // The part before an error will do.
	return bytes.Contains(textfile.DecodeVerbatim(data), []byte("apiVersion"))
}
