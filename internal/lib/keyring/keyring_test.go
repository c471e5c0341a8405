package keyring

import (
	"bytes"
	"encoding/base64"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func load(t testing.TB, file string) *Keyring {
	t.Helper()
	keys, err := Load(file)
	testkit.Must(t, err)
	return keys
}

func newKeyFile(t testing.TB) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "key")
	testkit.Must(t, Create(file))
	return file
}

func TestRotateAndRemove(t *testing.T) {
	file := newKeyFile(t)
	first := load(t, file)
	sealed := first.Seal([]byte("password"))

	link := filepath.Join(t.TempDir(), "link")
	testkit.Must(t, os.Symlink(file, link))
	active, err := Rotate(link)
	testkit.Must(t, err)
	testkit.Must(t, Create(file))
	second := load(t, file)
	if diff := cmp.Diff(second.IDs(), []ID{active, first.Active()}); diff != "" {
		t.Fatalf("keys after a rotation (-got +want):\n%s", diff)
	}
	if got, err := second.Open(sealed); err != nil || string(got) != "password" {
		t.Errorf("a value of the old key: got %q, %v", got, err)
	}

	testkit.Must(t, Remove(file, second.IDs()))
	third := load(t, file)
	if got := third.IDs(); !slices.Equal(got, []ID{active}) {
		t.Errorf("after removing all keys: got %v, want the active one", got)
	}
	_, err = third.Open(sealed)
	if missing, ok := errors.AsType[*MissingKeyError](err); !ok || missing.ID != first.Active() {
		t.Errorf("a value of a removed key: got %v", err)
	}
	if _, err := third.Merge(first).Open(sealed); err != nil {
		t.Errorf("with the previous keyring merged: %v", err)
	}
}

func TestConcurrentRotationsLoseNoKey(t *testing.T) {
	file := newKeyFile(t)
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if _, err := Rotate(file); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if got := len(load(t, file).IDs()); got != 9 {
		t.Errorf("got %d keys, want 9", got)
	}
}

func TestOpenRejectsChanges(t *testing.T) {
	keys := load(t, newKeyFile(t))
	sealed := keys.Seal([]byte("password"))
	for i := range sealed {
		changed := bytes.Clone(sealed)
		changed[i] ^= 1
		if _, err := keys.Open(changed); err == nil {
			t.Errorf("a change of byte %d was not detected", i)
		}
		if _, err := keys.Open(sealed[:i]); err == nil {
			t.Errorf("a truncation to %d bytes was not detected", i)
		}
	}
}

func TestParse(t *testing.T) {
	line := base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{7}, keySize))
	for name, tc := range map[string]struct{ text, wantErr string }{
		"no final newline": {line, ""},
		"from Windows":     {"\ufeff# keys\r\n" + line + " \r\n\r\n", ""},
		"empty":            {"# nothing\n", "contains no key"},
		"too short":        {line + "\n" + line[:40] + "\n", "line 2 is not a key"},
	} {
		keys, err := parse([]byte(tc.text))
		switch {
		case tc.wantErr == "" && (err != nil || len(keys) != 1 || keys[0][31] != 7):
			t.Errorf("%s: got %v, %v", name, keys, err)
		case tc.wantErr != "" && (err == nil || !strings.Contains(err.Error(), tc.wantErr) || strings.Contains(err.Error(), line[:8])):
			t.Errorf("%s: got error %v, want %q without the key", name, err, tc.wantErr)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(fileHeader + base64.StdEncoding.EncodeToString(make([]byte, keySize)) + " # id\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if keys, err := parse(data); (err == nil) == (len(keys) == 0) {
			t.Errorf("got %d keys and error %v", len(keys), err)
		}
	})
}
