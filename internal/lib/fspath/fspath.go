// Package fspath compares and resolves the paths of files.
//
// The comparisons clean both paths, and follow no symlinks. A relative path is never within an absolute one, nor
// the reverse. The empty string is no path: it contains nothing, and is within nothing. The package has no state.
package fspath

import "path/filepath"

// Within reports whether path is dir or is below it.
func Within(path, dir string) bool {
	_, ok := Rel(path, dir)
	return ok
}

// Below reports whether path is within dir, and is not dir itself.
func Below(path, dir string) bool {
	relative, ok := Rel(path, dir)
	return ok && relative != "."
}

// Rel returns path relative to dir, if it is within dir. For dir itself, that is ".".
func Rel(path, dir string) (relative string, ok bool) {
	relative, err := filepath.Rel(dir, path)
	if path == "" || dir == "" || err != nil || !filepath.IsLocal(relative) {
		return "", false
	}
	return relative, true
}

// Real resolves the symlinks in the part of an absolute path that exists.
func Real(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(Real(parent), filepath.Base(path))
	}
	return path
}
