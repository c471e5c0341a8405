package procread

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestCmdlineIsClipped(t *testing.T) {
	dir := t.TempDir()
	args := "app\x00" + strings.Repeat("x", 2*maxCmdline)
	if err := os.WriteFile(filepath.Join(dir, "cmdline"), []byte(args), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := Cmdline(dir); err != nil || got != args[:maxCmdline] {
		t.Errorf("got %d bytes and %v, want the first %d", len(got), err, maxCmdline)
	}
}

func TestDescriptors(t *testing.T) {
	const open = namesPerRead + 10
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "fd"), 0o700); err != nil {
		t.Fatal(err)
	}
	for i := range open {
		name := strconv.Itoa(i)
		if err := os.Symlink("/file"+name, filepath.Join(dir, "fd", name)); err != nil {
			t.Fatal(err)
		}
	}
	count := 0
	for d, err := range Descriptors(dir) {
		if err != nil || d.Target != "/file"+d.Name {
			t.Fatalf("got %+v, %v", d, err)
		}
		count++
	}
	if count != open {
		t.Errorf("got %d descriptors, want %d", count, open)
	}
}

func TestDescriptorsOfExitedProcess(t *testing.T) {
	var last error
	for _, err := range Descriptors(t.TempDir()) {
		last = err
	}
	if !errors.Is(last, fs.ErrNotExist) {
		t.Errorf("got %v, want a missing directory", last)
	}
}
