package keyring

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	podEntry    = `{"file":"web.yaml","written":{"kind":"Pod","apiVersion":"v1","args":"a<b \u003c"}}`
	secretEntry = `{"file":"db.yaml","written":{"kind":"Secret","apiVersion":"v1","stringData":{"p":"hunter2&"}}}`
	plainState  = `{"documents":[` + podEntry + `,` + secretEntry + `],"signed":[{"body":"hunter2"}],"version":1}` + "\n"
)

// encryptedState writes plainState in a directory whose settings name a new key file.
func encryptedState(t testing.TB) (path, keyFile string) {
	dir, keyFile := t.TempDir(), newKeyFile(t)
	testkit.Must(t, WriteSettings(dir, Settings{KeyFile: keyFile}))
	path = filepath.Join(dir, "manifests.json")
	testkit.Must(t, WriteState(path, []byte(plainState)))
	return path, keyFile
}

func content(t testing.TB, read func(string) ([]byte, error), path string) string {
	t.Helper()
	data, err := read(path)
	testkit.Must(t, err)
	return string(data)
}

func TestStateRoundTrip(t *testing.T) {
	path, _ := encryptedState(t)
	stored := content(t, os.ReadFile, path)
	if strings.Contains(stored, "hunter2") || HasPlaintext([]byte(stored)) || !strings.Contains(stored, podEntry) {
		t.Errorf("want only the Secret and the body encrypted, got %s", stored)
	}
	if got := SecretSources([]byte(stored)); !slices.Equal(got, []string{"db.yaml"}) {
		t.Errorf("sources: got %v", got)
	}
	if got := content(t, ReadState, path); got != plainState {
		t.Errorf("got %s, want %s", got, plainState)
	}
}

func TestStateWithoutSettingsIsPlain(t *testing.T) {
	path := filepath.Join(t.TempDir(), "manifests.json")
	testkit.Must(t, WriteState(path, []byte(plainState)))
	if got := content(t, os.ReadFile, path); got != plainState || !HasPlaintext([]byte(got)) {
		t.Errorf("got %s", got)
	}
}

func TestStateWithoutKey(t *testing.T) {
	path, keyFile := encryptedState(t)
	testkit.Must(t, os.Rename(keyFile, keyFile+".away"))
	partial := content(t, ReadState, path)
	if want := `{"documents":[` + podEntry + `],"signed":[],"version":1}` + "\n"; partial != want {
		t.Errorf("got %s, want %s", partial, want)
	}
	if WriteState(path, []byte(partial)) == nil {
		t.Error("a write without the key succeeded")
	}
	if load(t, newKeyFile(t)).RewriteState(path, true) == nil {
		t.Error("a rewrite with another key succeeded")
	}
	testkit.Must(t, os.Rename(keyFile+".away", keyFile))
	if got := content(t, ReadState, path); got != plainState {
		t.Errorf("with the key back: got %s", got)
	}
}

func TestRewriteState(t *testing.T) {
	path, keyFile := encryptedState(t)
	old := load(t, keyFile).Active()
	_, err := Rotate(keyFile)
	testkit.Must(t, err)
	keys := load(t, keyFile)
	testkit.Must(t, keys.RewriteState(path, true))
	if got := content(t, os.ReadFile, path); strings.Contains(got, string(old)) || !strings.Contains(got, string(keys.Active())) {
		t.Errorf("want only key %s, got %s", keys.Active(), got)
	}
	testkit.Must(t, keys.RewriteState(path, false))
	if got := content(t, os.ReadFile, path); got != plainState {
		t.Errorf("decrypted: got %s", got)
	}
}

func FuzzState(f *testing.F) {
	keys := load(f, newKeyFile(f))
	f.Add([]byte(plainState))
	f.Fuzz(func(t *testing.T, data []byte) {
		s, ok := decodeState(data)
		if !ok || bytes.Contains(data, []byte(Prefix)) {
			return
		}
		before, err := s.encode()
		testkit.Must(t, err)
		s.seal(keys)
		if s.hasPlaintext() {
			t.Error("a Secret was not sealed")
		}
		testkit.Must(t, s.open(keys))
		after, err := s.encode()
		testkit.Must(t, err)
		if !bytes.Equal(before, after) {
			t.Errorf("%s became %s", before, after)
		}
	})
}
