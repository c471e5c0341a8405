// Package backuptest has the helpers that the tests of the backup packages share.
package backuptest

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Created is the time of the backups in tests.
var Created = time.Date(2027, 1, 2, 15, 4, 5, 0, time.UTC)

// Archive packs an index and files without validating them.
func Archive(t *testing.T, index any, files map[string]string) []byte {
	t.Helper()
	var b bytes.Buffer
	zip := gzip.NewWriter(&b)
	archive := tar.NewWriter(zip)
	head, err := json.Marshal(index)
	if err != nil {
		t.Fatal(err)
	}
	add := func(name string, data []byte) {
		err := archive.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o600, Size: int64(len(data))})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := archive.Write(data); err != nil {
			t.Fatal(err)
		}
	}
	add("holdfast-backup.json", head)
	for name, data := range files {
		add(name, []byte(data))
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	if err := zip.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// WriteTree creates files from a map of path to content.
func WriteTree(t *testing.T, root string, files map[string]string) {
	t.Helper()
	for path, data := range files {
		full := filepath.Join(root, path)
		if err := os.MkdirAll(filepath.Dir(full), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(full, []byte(data), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// ReadTree returns the content of all files below root, by path.
func ReadTree(t *testing.T, root string) map[string]string {
	t.Helper()
	got := map[string]string{}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		name, _ := filepath.Rel(root, path)
		got[name] = string(data)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return got
}

// Quiet discards progress.
type Quiet struct{}

// Step does nothing.
func (Quiet) Step(string) {}

// Detail does nothing.
func (Quiet) Detail(string) {}

// Begin does nothing.
func (Quiet) Begin(string, int64) {}

// Add does nothing.
func (Quiet) Add(int64) {}
