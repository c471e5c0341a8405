package etcdstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

// exists reports whether dir has any part of a store. A store is created atomically, so one that
// lacks a part is damaged, and must not be mistaken for a new one.
func exists(dir string) bool {
	_, errMember := os.Lstat(memberDir(dir))
	_, errFormat := os.Lstat(formatFile(dir))
	return !errors.Is(errMember, fs.ErrNotExist) || !errors.Is(errFormat, fs.ErrNotExist)
}

// stagingDir is where a store is prepared before it moves into dir.
func stagingDir(dir string) string { return filepath.Join(dir, "new") }

// createEmpty creates a store without keys in a locked directory.
func createEmpty(ctx context.Context, cfg Config) error {
	return create(ctx, cfg, func(db *bolt.DB) error {
		if !cfg.HasServed {
			return nil
		}
		return db.Update(func(tx *bolt.Tx) error { return beginAt(tx, firstRevision(0, time.Now())) })
	})
}

// create creates a store in a locked directory, and lets fill write to its database. After a crash
// the directory has the whole store or none.
func create(ctx context.Context, cfg Config, fill func(*bolt.DB) error) (err error) {
	staged := cfg
	staged.Dir = stagingDir(cfg.Dir)
	if err := filetree.Remove(staged.Dir); err != nil {
		return fmt.Errorf("remove an unfinished store: %w", err)
	}
	defer func() { err = errors.Join(err, filetree.Remove(staged.Dir)) }()
	if err := checkFreeSpace(cfg.Dir, minFreeForNewStore); err != nil {
		return err
	}

	store, err := startEtcd(ctx, staged) // etcd creates its files
	if err != nil {
		return err
	}
	store.stop()
	if err := fillDatabase(DatabaseFile(staged.Dir), fill); err != nil {
		return err
	}

	if err := os.Rename(memberDir(staged.Dir), memberDir(cfg.Dir)); err != nil {
		return fmt.Errorf("move the new store into place: %w", err)
	}
	if err := atomicfile.SyncDir(cfg.Dir); err != nil {
		return err
	}
	return writeFormat(cfg.Dir)
}

// fillDatabase calls fill with a database, and makes the result durable.
func fillDatabase(file string, fill func(*bolt.DB) error) (err error) {
	db, err := bolt.Open(file, 0o600, &bolt.Options{NoSync: true, NoFreelistSync: true, Timeout: lockTimeout})
	if err != nil {
		return fmt.Errorf("open the new store: %w", err)
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	if err := fill(db); err != nil {
		return err
	}
	if err := db.Sync(); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(file))
}
