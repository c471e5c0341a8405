package payload_test

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/lib/payload"
)

func executable(t *testing.T, files map[string]string, change func([]byte)) payload.Payload {
	t.Helper()
	tree := fstest.MapFS{}
	for name, content := range files {
		tree[name] = &fstest.MapFile{Data: []byte(content), Mode: 0o700}
	}
	var content bytes.Buffer
	if err := payload.Write(&content, strings.NewReader("\x7fELF"), tree); err != nil {
		t.Fatal(err)
	}
	if change != nil {
		change(content.Bytes())
	}
	path := filepath.Join(t.TempDir(), "program")
	if err := os.WriteFile(path, content.Bytes(), 0o755); err != nil {
		t.Fatal(err)
	}
	p, err := payload.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	return p
}

func TestUnpack(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "parent", "runtime")
	expect := func(want map[string]string) {
		t.Helper()
		got := map[string]string{}
		err := fs.WalkDir(os.DirFS(filepath.Dir(dir)), ".", func(name string, entry fs.DirEntry, err error) error {
			if err == nil && !entry.IsDir() && name != "runtime/.payload" {
				var content []byte
				content, err = os.ReadFile(filepath.Join(filepath.Dir(dir), name))
				got[strings.TrimPrefix(name, "runtime/")] = string(content)
			}
			return err
		})
		if diff := cmp.Diff(got, want); err != nil || diff != "" {
			t.Fatalf("%v (-got +want):\n%s", err, diff)
		}
	}
	unpack := func(files map[string]string) os.FileInfo {
		t.Helper()
		var concurrent sync.WaitGroup
		for range 3 {
			p := executable(t, files, nil)
			concurrent.Go(func() {
				if err := p.Unpack(dir); err != nil {
					t.Error(err)
				}
			})
		}
		concurrent.Wait()
		expect(files)
		info, err := os.Stat(filepath.Join(dir, "same"))
		if err != nil || info.Mode() != 0o755 {
			t.Fatalf("got %v, %v; want an executable", info, err)
		}
		return info
	}
	first := unpack(map[string]string{"same": "a", "cni/changed": "1", "removed": ""})
	upgraded := map[string]string{"same": "a", "cni/changed": "2"}
	if !os.SameFile(first, unpack(upgraded)) {
		t.Error("an unchanged file was replaced")
	}
	if err := os.Truncate(filepath.Join(dir, "cni/changed"), 0); err != nil {
		t.Fatal(err)
	}
	unpack(upgraded)

	damaged := executable(t, map[string]string{"a": "new", "same": "other"}, func(content []byte) {
		content[bytes.Index(content, []byte("same"))+len("same")+1] ^= 0xff
	})
	if err := damaged.Unpack(dir); err == nil || !strings.Contains(err.Error(), "damaged") {
		t.Errorf("got %v, want damage", err)
	}
	expect(upgraded)
}

func TestPlainExecutable(t *testing.T) {
	if _, err := payload.Open(os.Args[0]); !errors.Is(err, payload.ErrNone) {
		t.Errorf("got %v, want ErrNone", err)
	}
}

func TestUnpackFile(t *testing.T) {
	p, dir := executable(t, map[string]string{"a": "one", "b": "two"}, nil), t.TempDir()
	path, err := p.UnpackFile("b", dir)
	if content, _ := os.ReadFile(path); err != nil || string(content) != "two" {
		t.Errorf("got %q, %v", content, err)
	}
	if _, err := p.UnpackFile("c", dir); err == nil {
		t.Error("got no error for a missing file")
	}
	if entries, _ := os.ReadDir(dir); len(entries) != 1 {
		t.Errorf("got %v, want only b", entries)
	}
}
