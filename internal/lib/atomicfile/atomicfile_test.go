package atomicfile_test

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

func TestWrite(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.json")
	for _, content := range []string{"first", "second"} {
		if err := atomicfile.Write(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := os.ReadFile(path)
		if err != nil || string(got) != content {
			t.Errorf("got %q, %v; want %q", got, err, content)
		}
	}
	info, err := os.Stat(path)
	if err != nil || info.Mode() != 0o600 {
		t.Errorf("mode %v, %v; want 0600", info.Mode(), err)
	}
	left, err := filepath.Glob(filepath.Join(filepath.Dir(path), ".tmp-*"))
	if err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestWriteLongestName(t *testing.T) {
	if err := atomicfile.Write(filepath.Join(t.TempDir(), strings.Repeat("n", 255)), nil, 0o600); err != nil {
		t.Error(err)
	}
}

func TestWriteMissingDir(t *testing.T) {
	path := filepath.Join(t.TempDir(), "gone", "state.json")
	if err := atomicfile.Write(path, nil, 0o600); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want not exist", err)
	}
}

// wantOnlyFile checks that path has that content, and that its directory has no other file.
func wantOnlyFile(t *testing.T, path, content string) {
	t.Helper()
	got, err := os.ReadFile(path)
	if err != nil || string(got) != content {
		t.Errorf("got %q, %v; want %q", got, err, content)
	}
	entries, err := os.ReadDir(filepath.Dir(path))
	if err != nil || len(entries) != 1 {
		t.Errorf("the directory has %v, %v; want only %s", entries, err, filepath.Base(path))
	}
}

func TestWriteFuncFailureLeavesOldContent(t *testing.T) {
	path := filepath.Join(t.TempDir(), "archive")
	if err := atomicfile.WriteUnsynced(path, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}

	errSource := errors.New("the source has failed")
	err := atomicfile.WriteFunc(path, 0o600, func(w io.Writer) error {
		if _, err := io.WriteString(w, "partial"); err != nil {
			return err
		}
		return errSource
	})
	if !errors.Is(err, errSource) {
		t.Errorf("got %v, want %v", err, errSource)
	}
	wantOnlyFile(t, path, "old")
}

func TestCommit(t *testing.T) {
	dir := t.TempDir()
	f, err := os.CreateTemp(dir, "temp")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteString("new"); err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(dir, "archive")
	if err := atomicfile.Commit(f, path); err != nil {
		t.Fatal(err)
	}
	wantOnlyFile(t, path, "new")
}

func TestSymlinkAfterCrash(t *testing.T) {
	path := filepath.Join(t.TempDir(), "current")
	temp := path + ".new"
	for _, link := range []string{path, temp} {
		if err := os.Symlink("old", link); err != nil {
			t.Fatal(err)
		}
	}

	if err := atomicfile.Symlink("new", path, temp); err != nil {
		t.Fatal(err)
	}
	if target, err := os.Readlink(path); err != nil || target != "new" {
		t.Errorf("the link leads to %q, %v; want new", target, err)
	}
	if _, err := os.Lstat(temp); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the temporary link: got %v, want not exist", err)
	}
}
