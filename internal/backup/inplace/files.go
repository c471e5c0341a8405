package inplace

import (
	"crypto/sha256"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/linux/fileperm"
)

// containsFile reports whether a tree has anything but directories for which matches is true. What cannot be read counts
// as a match. matches receives a path relative to top, which is "." if top is no directory.
func containsFile(top string, matches func(relative string) bool) (found bool) {
	_ = filepath.WalkDir(top, func(path string, d fs.DirEntry, err error) error { // The function returns no error.
		relative, _ := filepath.Rel(top, path)
		switch {
		case err != nil:
			found = !isMissing(err)
		case !d.IsDir():
			found = matches(relative)
		}
		if found {
			return fs.SkipAll
		}
		return nil
	})
	return found
}

func hasFiles(dir string) bool { return containsFile(dir, func(string) bool { return true }) }

// isVacant reports whether nothing is at a path, or a directory without entries, which a container runtime creates in
// place of whatever is missing.
func isVacant(path string) bool {
	kind, err := kindOf(path)
	if err != nil || kind != directory {
		return err == nil && kind == missing
	}
	entries, err := os.ReadDir(path)
	return err == nil && len(entries) == 0
}

func isEmptyFile(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode().IsRegular() && info.Size() == 0
}

// isEditable reports whether an edit of a path can succeed. That is not so on a read-only filesystem, for an immutable
// file, or for the replacement of a mount point.
func isEditable(path string, op Op) bool {
	kind, err := kindOf(path)
	switch {
	case err != nil:
		return false
	case kind == missing:
		parent := filepath.Dir(path)
		parentKind, err := kindOf(parent)
		return err == nil && (parentKind == missing || parentKind == directory) && isEditable(parent, MakeDir)
	case op == MakeDir:
		return unix.Access(path, unix.W_OK) == nil
	case kind == link:
		return isEditable(filepath.Dir(path), MakeDir)
	default:
		isMounted, _, err := mountinfo.MountedFast(path)
		return err == nil && !isMounted && unix.Access(path, unix.W_OK) == nil && isEditable(filepath.Dir(path), MakeDir)
	}
}

// digest returns the checksum of a regular file, or "" if it cannot be read.
func digest(path string) string {
	file, _, err := regularfile.Open(path, 0)
	if err != nil {
		return ""
	}
	defer file.Close()
	hash := sha256.New()
	if _, err := io.Copy(hash, file); err != nil {
		return ""
	}
	return string(hash.Sum(nil))
}

// isSameFile reports whether present is a regular file with the content and the permissions of saved.
func isSameFile(saved, present string) bool {
	kind, err := kindOf(present)
	return err == nil && kind == file && hasSamePermissions(saved, present) && digest(saved) == digest(present)
}

func hasSamePermissions(saved, present string) bool {
	want, errSaved := permissionsOf(saved)
	got, errPresent := permissionsOf(present)
	return errSaved == nil && errPresent == nil && reflect.DeepEqual(got, want)
}

// isShared reports whether the owner has given a directory to a user or a group.
func isShared(dir string) bool {
	p, err := permissionsOf(dir)
	return err == nil && !p.IsOnlyOf(os.Geteuid(), os.Getegid())
}

func permissionsOf(path string) (fileperm.Permissions, error) {
	info, err := os.Stat(path)
	if err != nil {
		return fileperm.Permissions{}, err
	}
	return fileperm.Read(path, info)
}
