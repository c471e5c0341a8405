package sealedfile

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func write(t *testing.T, stateDir string, content []byte) []byte {
	t.Helper()
	var file bytes.Buffer
	w, err := NewWriter(&file, stateDir)
	testkit.Must(t, err)
	_, err = w.Write(content)
	testkit.Must(t, errors.Join(err, w.Close()))
	return file.Bytes()
}

func read(file []byte, keyFile string) ([]byte, error) {
	r, err := NewReader(bytes.NewReader(file), keyFile)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

func TestSealedFile(t *testing.T) {
	dir := t.TempDir()
	keyFile, otherFile := filepath.Join(dir, "key"), filepath.Join(dir, "other")
	content := bytes.Repeat([]byte("password"), 30_000) // several of age's chunks

	if got, err := read(write(t, dir, content), keyFile); err != nil || !bytes.Equal(got, content) {
		t.Errorf("without encryption: got %d bytes, %v", len(got), err)
	}

	testkit.Must(t, keyring.WriteSettings(dir, keyring.Settings{KeyFile: keyFile}))
	if _, err := NewWriter(io.Discard, dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("writing without the key file: got %v", err)
	}
	testkit.Must(t, keyring.Create(keyFile))
	testkit.Must(t, keyring.Create(otherFile))
	file := write(t, dir, content)
	if bytes.Contains(file, []byte("password")) {
		t.Error("the file is not encrypted")
	}
	_, err := keyring.Rotate(keyFile)
	testkit.Must(t, err)
	if got, err := read(file, keyFile); err != nil || !bytes.Equal(got, content) {
		t.Errorf("after a rotation: got %d bytes, %v", len(got), err)
	}
	if _, err := read(file[:len(file)-1], keyFile); err == nil {
		t.Error("a truncated file was accepted")
	}
	_, err = read(file, otherFile)
	if _, ok := errors.AsType[*keyring.MissingKeyError](err); !ok {
		t.Errorf("with another key: got %v", err)
	}
}
