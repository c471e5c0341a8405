package inplace

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/fileperm"
)

// An Op is what an Edit does. Its values are in the plan of a restore.
type Op string

// The operations.
const (
	// MakeDir creates a directory if it is missing, and gives it the permissions that it has in the backup.
	MakeDir Op = "directory"
	// WriteFile puts the backup's file in place.
	WriteFile Op = "file"
	// MakeLink puts a symlink in place.
	MakeLink Op = "link"
	// Remove removes a file or a symlink.
	Remove Op = "remove"
)

// An Edit changes one path of the host. It removes no directory that has an entry.
type Edit struct {
	Op Op `json:"op"`
	// Name is the name in the backup's manifest directory, and Path is its place on the host, without symlinks.
	Name archive.ExactName `json:"name"`
	Path archive.ExactName `json:"path"`
	// Target is set for MakeLink.
	Target archive.ExactName `json:"target,omitempty"`
}

// tempName is the name under which a file is written. The node reads no hidden file as a manifest.
const tempName = ".holdfast-restore"

// Apply makes the edits of a plan, and makes them durable. saved is [Config.Saved]. The directory aside receives the
// files and symlinks that are replaced or removed. After a crash at any point, a second call has the same result.
func Apply(edits []Edit, saved, aside string) error {
	// Nothing is replaced until all that is set aside has reached its disk.
	var asideDirs, dirs []string
	for _, e := range edits {
		former := filepath.Join(aside, string(e.Name))
		if !e.replaces(saved) || exists(former) {
			continue
		}
		if err := setAside(string(e.Path), former); err != nil {
			return fmt.Errorf("keep the former %s: %w", e.Path, err)
		}
		asideDirs = []string{aside}
	}
	if err := syncFilesystems(asideDirs); err != nil {
		return err
	}

	for _, e := range edits {
		if err := e.apply(saved); err != nil {
			return fmt.Errorf("restore %s: %w", e.Path, err)
		}
		dirs = append(dirs, filepath.Dir(string(e.Path)))
	}
	return syncFilesystems(dirs)
}

// replaces reports whether a file or a symlink is in the place of an edit, and is not its result.
func (e Edit) replaces(saved string) bool {
	path := string(e.Path)
	switch kind, _ := kindOf(path); kind { // The edit itself reports an error.
	case link:
		target, _ := os.Readlink(path)
		return e.Op != MakeLink || target != string(e.Target)
	case file:
		return e.Op != WriteFile || !isSameFile(filepath.Join(saved, string(e.Name)), path)
	default:
		return false
	}
}

func setAside(path, former string) error {
	if err := os.MkdirAll(filepath.Dir(former), 0o700); err != nil {
		return err
	}
	if target, err := os.Readlink(path); err == nil {
		return os.Symlink(target, former)
	}
	return putFile(path, former)
}

func (e Edit) apply(saved string) error {
	path, source := string(e.Path), filepath.Join(saved, string(e.Name))
	kind, err := kindOf(path)
	if err != nil {
		return err
	}
	// The volumes are restored between the plan and its edits, and may have put anything here. Their data wins.
	isInTheWay := fspath.Real(filepath.Dir(path)) != filepath.Dir(path) || (kind == directory && e.Op != MakeDir && !isVacant(path))
	if isInTheWay || (e.Op == MakeDir && kind != directory && kind != missing) || (e.Op == Remove && kind == missing) {
		return nil
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	switch e.Op {
	case MakeDir:
		if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		return copyPermissions(source, path)
	case Remove:
		return os.Remove(path)
	case WriteFile:
		if isSameFile(source, path) {
			return nil
		}
		if err := removeIfPresent(path); err != nil {
			return err
		}
		return putFile(source, path)
	case MakeLink:
		if err := removeIfPresent(path); err != nil {
			return err
		}
		return os.Symlink(string(e.Target), path)
	default:
		return fmt.Errorf("unknown operation %q", e.Op)
	}
}

// putFile gives the missing path to a file with the content and the permissions of source. On one filesystem that is a
// hard link, which needs no space.
func putFile(source, path string) error {
	if os.Link(source, path) == nil {
		return nil
	}
	temp := filepath.Join(filepath.Dir(path), tempName)
	if err := removeIfPresent(temp); err != nil {
		return err
	}
	if err := copyFile(source, temp); err != nil {
		return errors.Join(err, removeIfPresent(temp))
	}
	return os.Rename(temp, path)
}

func copyFile(source, path string) (err error) {
	from, err := os.Open(source)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Close()) }()

	if _, err := io.Copy(to, from); err != nil {
		return err
	}
	if err := copyPermissions(source, path); err != nil {
		return err
	}
	return to.Sync()
}

// copyPermissions accepts a filesystem that has no ACLs, or no owners, because the files matter more.
func copyPermissions(source, path string) error {
	p, err := permissionsOf(source)
	if err != nil {
		return err
	}
	if err := fileperm.Set(path, p); !errors.Is(err, fileperm.ErrNoACLs) && !errors.Is(err, unix.EPERM) {
		return err
	}
	return nil
}

func removeIfPresent(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// syncFilesystems makes the filesystem of each directory durable, once. It ignores a directory that is missing.
func syncFilesystems(dirs []string) error {
	synced := map[uint64]bool{}
	for _, dir := range dirs {
		info, err := os.Stat(dir)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
			continue
		}
		if err != nil {
			return err
		}
		device := info.Sys().(*syscall.Stat_t).Dev
		if synced[device] {
			continue
		}
		synced[device] = true

		file, err := os.Open(dir)
		if err != nil {
			return err
		}
		if err := errors.Join(os.NewSyscallError("syncfs", unix.Syncfs(int(file.Fd()))), file.Close()); err != nil {
			return fmt.Errorf("write %s: %w", dir, err)
		}
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
