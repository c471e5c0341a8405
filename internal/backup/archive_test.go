package backup

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var created = time.Date(2027, 1, 2, 15, 4, 5, 0, time.UTC)

// writeBackup writes a backup and returns its path.
func writeBackup(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	tree(t, dir, map[string]string{"store": strings.Repeat("store ", 10_000), "web": "kind: Pod\n", "empty": ""})
	testkit.Must(t, os.Chmod(filepath.Join(dir, "web"), 0o644))
	testkit.Must(t, os.Chmod(filepath.Join(dir, "empty"), 0o640))
	s := &state{
		index: Index{Created: created, Holdfast: "v1", Node: "edge-1", ID: "abc123"},
		store: filepath.Join(dir, "store"),
		files: []stateFile{
			{name: "manifests/a/web.yaml", path: filepath.Join(dir, "web")},
			{name: "manifests/removed.yaml", path: filepath.Join(dir, "removed")},
			{name: "manifests/empty.yaml", path: filepath.Join(dir, "empty")},
		},
	}
	file, err := newTempFile(dir, reserve{})
	testkit.Must(t, err)
	testkit.Must(t, s.withContent(dir, reserve{}, func(content io.Reader) error { return writeArchive(file, s.index, content) }))
	path := filepath.Join(dir, "node.tar.gz")
	testkit.Must(t, file.commit(path))
	testkit.Must(t, file.remove())
	return path
}

// extract unpacks a backup without volumes into dir.
func extract(path, dir string) (Index, error) {
	r, err := Source{File: path}.open()
	if err != nil {
		return Index{}, err
	}
	defer r.close()
	if err := r.extractFiles(dir); err != nil {
		return r.Index, err
	}
	return r.Index, r.finish()
}

func TestRoundTrip(t *testing.T) {
	path := writeBackup(t)
	info, err := os.Stat(path)
	if err != nil || info.Mode() != 0o600 {
		t.Errorf("mode %v, %v; want 0600", info.Mode(), err)
	}
	dir := t.TempDir()
	index, err := extract(path, dir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range index.Files {
		names = append(names, e.Name+" "+e.Mode.String())
	}
	if diff := cmp.Diff(names, []string{"store.db -rw-------", "manifests/a/web.yaml -rw-r--r--", "manifests/empty.yaml -rw-r-----"}); diff != "" {
		t.Error(diff)
	}
	if index.Version != stateVersion || index.Node != "edge-1" || index.ID != "abc123" || !index.Created.Equal(created) {
		t.Errorf("got %+v", index)
	}
	if got, err := os.ReadFile(filepath.Join(dir, "manifests", "a", "web.yaml")); err != nil || string(got) != "kind: Pod\n" {
		t.Errorf("got %q, %v", got, err)
	}
	left, err := filepath.Glob(filepath.Join(filepath.Dir(path), ".tmp-*"))
	if err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// archived packs an index and files without validating them.
func archived(t *testing.T, index any, files map[string]string) []byte {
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
	add(indexName, head)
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

func TestExtractRejects(t *testing.T) {
	whole, err := os.ReadFile(writeBackup(t))
	if err != nil {
		t.Fatal(err)
	}
	const sumOfX = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881"
	index := func(version int, names ...string) Index {
		i := Index{Version: version}
		for _, n := range names {
			i.Files = append(i.Files, Entry{Name: n, Mode: 0o600, Size: 1, SHA256: sumOfX})
		}
		return i
	}
	for name, test := range map[string]struct {
		data []byte
		want error
		says string
	}{
		"no archive":          {[]byte("hello"), ErrDamaged, ""},
		"nothing":             {nil, ErrDamaged, ""},
		"half":                {whole[:len(whole)/2], ErrDamaged, ""},
		"without its end":     {whole[:len(whole)-8], ErrDamaged, ""},
		"another archive":     {archived(t, 1, nil), ErrDamaged, "index"},
		"a newer one":         {archived(t, index(3), nil), ErrNewer, "reads up to 2"},
		"no version":          {archived(t, index(0), nil), ErrDamaged, "no version"},
		"a file too few":      {archived(t, index(1, "a"), nil), ErrDamaged, "a is missing"},
		"a file too many":     {archived(t, index(1), map[string]string{"a": "x"}), ErrDamaged, "data after the last"},
		"another file":        {archived(t, index(1, "a"), map[string]string{"b": "x"}), ErrDamaged, `found "b", want "a"`},
		"a changed file":      {archived(t, index(1, "a"), map[string]string{"a": "y"}), ErrDamaged, "checksum"},
		"a longer file":       {archived(t, index(1, "a"), map[string]string{"a": "xx"}), ErrDamaged, "checksum"},
		"a path that escapes": {archived(t, index(1, "../a"), map[string]string{"../a": "x"}), ErrDamaged, "../a"},
		"an absolute path":    {archived(t, index(1, "/tmp/a"), map[string]string{"/tmp/a": "x"}), ErrDamaged, "/tmp/a"},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "backup")
			if err := os.WriteFile(path, test.data, 0o600); err != nil {
				t.Fatal(err)
			}
			_, err := extract(path, t.TempDir())
			if !errors.Is(err, test.want) || !strings.Contains(err.Error(), test.says) {
				t.Errorf("got %v, want %v with %q", err, test.want, test.says)
			}
		})
	}
	if _, err := extract(filepath.Join(t.TempDir(), "a"), t.TempDir()); err == nil {
		t.Error("a missing file was read")
	}
	good := filepath.Join(t.TempDir(), "good")
	if err := os.WriteFile(good, archived(t, index(1, "a"), map[string]string{"a": "x"}), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := extract(good, t.TempDir()); err != nil {
		t.Errorf("the good one of these: %v", err)
	}
}

func TestDirectoryIsNoDamagedBackup(t *testing.T) {
	if _, err := extract(t.TempDir(), t.TempDir()); err == nil || errors.Is(err, ErrDamaged) {
		t.Errorf("got %v, want an error other than %v", err, ErrDamaged)
	}
}

// FuzzExtract checks that no archive makes a reader panic or write outside its directory.
func FuzzExtract(f *testing.F) {
	f.Add([]byte("hello"))
	f.Fuzz(func(t *testing.T, data []byte) {
		outer := t.TempDir()
		dir := filepath.Join(outer, "in")
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		var b bytes.Buffer
		zip := gzip.NewWriter(&b)
		if _, err := zip.Write(data); err != nil {
			t.Fatal(err)
		}
		if err := zip.Close(); err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(t.TempDir(), "backup")
		if err := os.WriteFile(path, b.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
		_, _ = extract(path, dir) // nearly always an error
		entries, err := os.ReadDir(outer)
		if err != nil || len(entries) != 1 {
			t.Errorf("outside: %v, %v", entries, err)
		}
	})
}
