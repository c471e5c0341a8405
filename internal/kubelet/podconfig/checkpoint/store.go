package checkpoint

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/checkpointfile"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// StoreConfig configures a Store.
type StoreConfig struct {
	// Dir is the absolute path of the directory, which is created if missing.
	Dir string
	// KeyFile contains the encryption key: 32 bytes in base64, readable only by its owner. If empty,
	// files are not encrypted.
	KeyFile string
}

// A Store is the checkpoint directory, with one file per object in the format of package
// checkpointfile.
//
// The directory has mode 0700 and its files 0600. Files are replaced atomically, so a crash leaves
// either the old or the new version. While a configured key file is unusable, nothing is written
// and no encrypted file can be read; the Store never falls back to plaintext.
//
// A Store is safe for concurrent use.
type Store struct {
	cfg StoreConfig

	writing sync.Mutex // locked while a temporary file exists

	mu     sync.Mutex             // guards the field below
	cipher *checkpointfile.Cipher // nil if not loaded yet or not configured
}

// NewStore returns a Store. It does not access the disk.
func NewStore(cfg StoreConfig) *Store { return &Store{cfg: cfg} }

// Files reads all files in the directory, setting Err on those that are unusable. It removes
// temporary files left by interrupted writes.
func (s *Store) Files() ([]checkpointfile.File, error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	entries, err := os.ReadDir(s.cfg.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the checkpoint: %w", err)
	}
	var files []checkpointfile.File
	for _, entry := range entries {
		switch name := entry.Name(); {
		case strings.HasPrefix(name, ".tmp-"):
			if err := os.Remove(filepath.Join(s.cfg.Dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, fmt.Errorf("remove temporary file: %w", err)
			}
		case strings.HasSuffix(name, checkpointfile.Suffix):
			files = append(files, s.file(name))
		}
	}
	return files, nil
}

// file reads one file. A file stored under another object's name is damaged.
func (s *Store) file(name string) checkpointfile.File {
	file := checkpointfile.File{Name: name}
	data, err := s.read(name)
	if err == nil {
		file.Key, file.Object, err = s.decode(data)
	}
	if err == nil && file.Key.File() != name {
		file.Object = nil
		err = checkpointfile.ErrDamaged
	}
	if err != nil {
		file.Err = fmt.Errorf("%s: %w", filepath.Join(s.cfg.Dir, name), err)
	}
	return file
}

// read reads a file up to the size limit. Symlinks that leave the directory are not followed. A symlink to
// another object's file is detected by the key that Decode returns.
func (s *Store) read(name string) (data []byte, err error) {
	root, err := os.OpenRoot(s.cfg.Dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	file, err := root.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	return io.ReadAll(io.LimitReader(file, checkpointfile.MaxSize+1))
}

func (s *Store) decode(data []byte) (checkpointfile.Key, []byte, error) {
	c, err := s.loadCipher()
	if err != nil {
		// The header is not encrypted, so it still identifies the object.
		key, _, _ := checkpointfile.Decode(data, nil)
		return key, nil, err
	}
	return checkpointfile.Decode(data, c)
}

// Read returns a stored object. The error matches fs.ErrNotExist if there is none, or one of
// checkpointfile's errors if the file is unusable.
func (s *Store) Read(key checkpointfile.Key) ([]byte, error) {
	file := s.file(key.File())
	return file.Object, file.Err
}

// Write stores an object.
func (s *Store) Write(key checkpointfile.Key, object []byte) error {
	c, err := s.loadCipher()
	if err != nil {
		return err
	}
	data, err := checkpointfile.Encode(key, object, c)
	if err != nil {
		return err
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	if err := s.ensureDir(); err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(s.cfg.Dir, key.File()), data, 0o600)
}

// ensureDir creates the directory, or restricts the mode of an existing one to 0700.
func (s *Store) ensureDir() error {
	if err := os.MkdirAll(s.cfg.Dir, 0o700); err != nil {
		return fmt.Errorf("create checkpoint directory: %w", err)
	}
	info, err := os.Stat(s.cfg.Dir)
	if err == nil && info.Mode().Perm() != 0o700 {
		err = os.Chmod(s.cfg.Dir, 0o700)
	}
	if err != nil {
		return fmt.Errorf("checkpoint directory: %w", err)
	}
	return nil
}

// Remove removes a file by its name in the directory. A missing file is not an error.
func (s *Store) Remove(name string) error {
	if err := os.Remove(filepath.Join(s.cfg.Dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove from the checkpoint: %w", err)
	}
	return nil
}

// Check returns an error if nothing can currently be read or written.
func (s *Store) Check() error {
	_, err := s.loadCipher()
	return err
}

// loadCipher returns the cipher for the configured key, or nil if there is none. The key file is read on
// each call until that succeeds.
func (s *Store) loadCipher() (*checkpointfile.Cipher, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cipher != nil || s.cfg.KeyFile == "" {
		return s.cipher, nil
	}
	info, err := os.Stat(s.cfg.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("checkpoint key: %w", err)
	}
	if groupOrOthers := info.Mode().Perm() & 0o077; groupOrOthers != 0 {
		return nil, fmt.Errorf("checkpoint key: %s is accessible to other users (mode %04o): run chmod 600 on it", s.cfg.KeyFile, info.Mode().Perm())
	}
	text, err := os.ReadFile(s.cfg.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("checkpoint key: %w", err)
	}
	c, err := checkpointfile.ParseKey(text)
	if err != nil {
		return nil, fmt.Errorf("checkpoint key: %s: %w", s.cfg.KeyFile, err)
	}
	s.cipher = c
	return c, nil
}
