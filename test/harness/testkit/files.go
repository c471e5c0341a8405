package testkit

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// WriteFile writes a file with mode 0644, and creates its directory if needed.
func WriteFile(t testing.TB, path, text string) {
	t.Helper()
	Must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	Must(t, os.WriteFile(path, []byte(text), 0o644))
}

// DependOn makes go test run the test again after a change of these files or trees of the checkout.
// Go's test cache knows which files the test reads itself, but not which ones its child processes read.
func DependOn(t testing.TB, paths ...string) {
	t.Helper()
	for _, path := range paths {
		// For a directory that a test opens, the cache records the size and time of each entry.
		Must(t, filepath.WalkDir(path, func(_ string, _ fs.DirEntry, err error) error { return err }))
	}
}
