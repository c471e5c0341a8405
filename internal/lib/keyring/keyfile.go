package keyring

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// maxFileSize bounds a key file, in bytes. It allows for thousands of rotations.
const maxFileSize = 1 << 20

const fileHeader = `# Holdfast's encryption keys. The first one encrypts; the others only decrypt.
# Secrets, snapshots and backup files cannot be read without this file, and no backup file contains it.
`

// Load reads a key file.
func Load(file string) (*Keyring, error) {
	data, _, err := regularfile.ReadAll(file, maxFileSize)
	if err != nil {
		return nil, fmt.Errorf("read the encryption key: %w", err)
	}
	keys, err := parse(data)
	if err != nil {
		return nil, fmt.Errorf("key file %s: %w", file, err)
	}
	return &Keyring{file: file, keys: keys}, nil
}

// parse returns the keys of a key file. Its errors never quote the content.
func parse(data []byte) ([]key, error) {
	text, err := textfile.Decode(data)
	if err != nil {
		return nil, err
	}
	var keys []key
	for i, line := range strings.Split(string(text), "\n") {
		line, _, _ = strings.Cut(line, "#")
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}
		raw, err := base64.StdEncoding.DecodeString(line)
		if err != nil || len(raw) != keySize {
			return nil, fmt.Errorf("line %d is not a key: want %d bytes in base64", i+1, keySize)
		}
		keys = append(keys, key(raw))
	}

	if len(keys) == 0 {
		return nil, errors.New("the file contains no key")
	}
	return keys, nil
}

// Create writes a key file with one new key, unless the file exists. It does not create the
// directory, which may be a medium that is not mounted.
func Create(file string) error {
	return withLock(filepath.Dir(file), func() error {
		if _, err := os.Lstat(file); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return write(file, []key{newKey()})
	})
}

// Rotate adds a new active key to a key file and returns its ID. All other keys are retained.
func Rotate(file string) (ID, error) {
	k := newKey()
	err := update(file, func(keys []key) []key { return slices.Insert(keys, 0, k) })
	return k.id(), err
}

// Remove deletes keys from a key file. The active key is never removed.
func Remove(file string, ids []ID) error {
	return update(file, func(keys []key) []key {
		active := keys[0]
		return slices.DeleteFunc(keys, func(k key) bool { return k != active && slices.Contains(ids, k.id()) })
	})
}

// SaveAs writes the keys to another key file.
func (r *Keyring) SaveAs(file string) error { return write(file, r.keys) }

func update(file string, change func([]key) []key) error {
	// file may be a link to another medium. Replacing the link itself would move the keys off that medium.
	target, err := filepath.EvalSymlinks(file)
	if err != nil {
		return fmt.Errorf("read the encryption key: %w", err)
	}
	return withLock(filepath.Dir(target), func() error {
		r, err := Load(target)
		if err != nil {
			return err
		}
		return write(target, change(r.keys))
	})
}

func write(file string, keys []key) error {
	data := []byte(fileHeader)
	for _, k := range keys {
		data = fmt.Appendf(data, "%s # %s\n", base64.StdEncoding.EncodeToString(k[:]), k.id())
	}
	return atomicfile.Write(file, data, 0o600)
}

func newKey() (k key) {
	_, _ = rand.Read(k[:]) // never fails
	return k
}

// withLock locks a directory, waiting if necessary, and calls f.
func withLock(dir string, f func() error) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	if err := unix.Flock(int(d.Fd()), unix.LOCK_EX); err != nil {
		return errors.Join(&fs.PathError{Op: "flock", Path: dir, Err: err}, d.Close())
	}
	lock := filelock.Lock{File: d}
	err = f()
	return errors.Join(err, lock.Close())
}
