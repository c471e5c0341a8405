package archive

import (
	"bytes"
	"compress/gzip"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
)

// extract unpacks a backup without volumes into dir.
func extract(path, dir string) (Index, error) {
	r, err := Source{File: path}.Open()
	if err != nil {
		return Index{}, err
	}
	defer r.Close()
	if err := r.ExtractFiles(dir); err != nil {
		return r.Index, err
	}
	return r.Index, r.Finish()
}

func TestExtractRejects(t *testing.T) {
	const sumOfX = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881"
	index := func(version int, names ...string) Index {
		i := Index{Version: version}
		for _, n := range names {
			i.Files = append(i.Files, Entry{Name: n, Mode: 0o600, Size: 1, SHA256: sumOfX})
		}
		return i
	}
	whole := backuptest.Archive(t, index(1, "a"), map[string]string{"a": "x"})
	for name, test := range map[string]struct {
		data []byte
		want error
		says string
	}{
		"no archive":          {[]byte("hello"), ErrDamaged, ""},
		"nothing":             {nil, ErrDamaged, ""},
		"half":                {whole[:len(whole)/2], ErrDamaged, ""},
		"without its end":     {whole[:len(whole)-8], ErrDamaged, ""},
		"another archive":     {backuptest.Archive(t, 1, nil), ErrDamaged, "index"},
		"a newer one":         {backuptest.Archive(t, index(3), nil), ErrNewer, "reads up to 2"},
		"no version":          {backuptest.Archive(t, index(0), nil), ErrDamaged, "no version"},
		"a file too few":      {backuptest.Archive(t, index(1, "a"), nil), ErrDamaged, "a is missing"},
		"a file too many":     {backuptest.Archive(t, index(1), map[string]string{"a": "x"}), ErrDamaged, "data after the last"},
		"another file":        {backuptest.Archive(t, index(1, "a"), map[string]string{"b": "x"}), ErrDamaged, `found "b", want "a"`},
		"a changed file":      {backuptest.Archive(t, index(1, "a"), map[string]string{"a": "y"}), ErrDamaged, "checksum"},
		"a longer file":       {backuptest.Archive(t, index(1, "a"), map[string]string{"a": "xx"}), ErrDamaged, "checksum"},
		"a path that escapes": {backuptest.Archive(t, index(1, "../a"), map[string]string{"../a": "x"}), ErrDamaged, "../a"},
		"an absolute path":    {backuptest.Archive(t, index(1, "/tmp/a"), map[string]string{"/tmp/a": "x"}), ErrDamaged, "/tmp/a"},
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
	if err := os.WriteFile(good, backuptest.Archive(t, index(1, "a"), map[string]string{"a": "x"}), 0o600); err != nil {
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
