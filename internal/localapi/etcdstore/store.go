package etcdstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
)

// Format is the version of the store's directory that this release writes. A release reads its own
// version and the two before it.
const Format = 1

// Errors that prevent opening a store.
var (
	// ErrLocked is returned when another process has the store open.
	ErrLocked = errors.New("the store is in use by another process")
	// ErrNewerFormat is returned when a newer Holdfast wrote the store.
	ErrNewerFormat = errors.New("the store was written by a newer Holdfast")
)

// KeyPrefix is the prefix of the keys of all API objects, as upstream.
const KeyPrefix = "/registry"

// Open locks the store in cfg.Dir, creating it if needed, starts etcd and waits
// until it accepts writes. The caller calls Run, and Close when it is done.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	lock, err := lockDir(cfg.Dir)
	if err != nil {
		return nil, err
	}
	if !exists(cfg.Dir) {
		if err := createEmpty(ctx, cfg); err != nil {
			return nil, errors.Join(err, lock.Close())
		}
	}
	s, err := startExisting(ctx, cfg)
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	s.lock = lock
	if err := writeFormat(cfg.Dir); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	if err := s.guard.reserve.refill(); err != nil {
		s.log.Warn("store maintenance failed; will retry", "err", err)
	}
	return s, nil
}

// Run maintains the database until ctx is done. It returns an error if etcd
// stops by itself.
func (s *Store) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() { s.maintain(ctx) })
	return s.waitForFailure(ctx)
}

// Close stops etcd and unlocks the directory.
func (s *Store) Close() error {
	s.stop()
	return s.lock.Close()
}

// Size returns the size of the database file in bytes.
func (s *Store) Size() int64 { return s.server.Server.Backend().Size() }

// SizeInUse returns how many bytes of the database file contain data.
func (s *Store) SizeInUse() int64 { return s.server.Server.Backend().SizeInUse() }

// Quota returns the size in bytes to which the database may grow.
func (s *Store) Quota() int64 { return s.quota }

// lockDir creates the store's directory if needed, locks it and checks its format. Closing the
// result unlocks it.
func lockDir(dir string) (io.Closer, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the store's directory: %w", err)
	}

	// etcd's own locks block forever, whereas this lock fails at once.
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open the store's lock: %w", err)
	}

	lock, err := filelock.Take(f)
	if errors.Is(err, filelock.ErrLocked) {
		return nil, fmt.Errorf("%w: %s (stop it with holdfast down, or choose another root directory)", ErrLocked, dir)
	}
	if err != nil {
		return nil, fmt.Errorf("lock the store: %w", err)
	}
	if err := checkFormat(dir); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return lock, nil
}

func formatFile(dir string) string { return filepath.Join(dir, "format") }

// checkFormat checks the store's format version, if it has one.
func checkFormat(dir string) error {
	file := formatFile(dir)
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a new store
	}
	if err != nil {
		return fmt.Errorf("read the store's format version: %w", err)
	}

	version, err := strconv.Atoi(strings.TrimSpace(string(data)))
	switch {
	case err != nil || version < 1:
		return openError(dir, fmt.Errorf("%s contains %q, not a format version", file, data))
	case version > Format:
		return fmt.Errorf("%w: format %d, this release reads up to %d: install the newer Holdfast again, or downgrade with "+
			"\"holdfast restore FILE\" and a backup from this release or an older one", ErrNewerFormat, version, Format)
	}
	return nil
}

// writeFormat records the format version.
func writeFormat(dir string) error {
	text := strconv.Itoa(Format) + "\n"
	if current, err := os.ReadFile(formatFile(dir)); err == nil && string(current) == text {
		return nil // the disk may be full
	}
	return atomicfile.Write(formatFile(dir), []byte(text), 0o600)
}
