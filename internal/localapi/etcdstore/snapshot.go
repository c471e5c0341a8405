package etcdstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

const (
	// RestoredKey is written at the first revision of a restored store. Its value is the time of the restore.
	RestoredKey = "/holdfast.dev/restored"
	// copyBatch is the number of keys copied per transaction.
	copyBatch = 1000
)

// Snapshot writes a consistent copy of the database to w while the store serves.
func (s *Store) Snapshot(w io.Writer) error {
	snapshot := s.server.Server.Backend().Snapshot()
	_, err := snapshot.WriteTo(w)
	if err := errors.Join(err, snapshot.Close()); err != nil {
		return fmt.Errorf("copy the store: %w", err)
	}
	return nil
}

// SnapshotDir is Snapshot for a store that no process has open. It starts etcd, because after a
// crash the database lags behind the log.
func SnapshotDir(ctx context.Context, dir string, log *slog.Logger, w io.Writer) (err error) {
	if _, err := os.Stat(DatabaseFile(dir)); err != nil {
		return fmt.Errorf("there is no store to copy: %w", err)
	}
	lock, err := lockDir(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	return withRunDir(func(runDir string) error {
		store, err := startExisting(ctx, Config{Dir: dir, RunDir: runDir, Log: log})
		if err != nil {
			return err
		}
		defer store.stop()
		return store.Snapshot(w)
	})
}

// withRunDir calls use with a temporary directory for etcd's socket.
func withRunDir(use func(runDir string) error) (err error) {
	runDir, err := os.MkdirTemp("", "holdfast-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, filetree.Remove(runDir)) }()
	return use(runDir)
}

// CheckSnapshot reads the snapshot in file and returns ErrDamaged if it is corrupt.
func CheckSnapshot(file string) error {
	if err := checkDatabase(file); err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return nil
}

// Restore creates a store in dir, which must be empty or missing, from a snapshot. Objects retain
// their UIDs and resource versions. now is recorded as the time of the restore.
func Restore(ctx context.Context, dir, snapshot string, now time.Time, log *slog.Logger) error {
	if err := CheckSnapshot(snapshot); err != nil {
		return err
	}
	lock, err := lockDir(dir)
	if err != nil {
		return err
	}
	err = withRunDir(func(runDir string) error {
		cfg := Config{Dir: dir, RunDir: runDir, Log: log}
		return create(ctx, cfg, func(db *bolt.DB) error { return importKeys(db, snapshot, now) })
	})
	return errors.Join(err, lock.Close())
}

// importKeys copies the keys and leases of the database at from into an empty database. The target
// retains its other buckets, such as its position in the log.
func importKeys(target *bolt.DB, from string, now time.Time) error {
	source, err := bolt.Open(from, 0o600, &bolt.Options{ReadOnly: true, Timeout: lockTimeout})
	if err != nil {
		return fmt.Errorf("open %s: %w", from, err)
	}

	err = source.View(func(tx *bolt.Tx) error {
		for _, bucket := range [][]byte{schema.Key.Name(), schema.Lease.Name()} {
			if err := copyBucket(target, tx.Bucket(bucket), bucket); err != nil {
				return fmt.Errorf("copy %s: %w", bucket, err)
			}
		}
		return nil
	})
	if err == nil {
		err = target.Update(func(tx *bolt.Tx) error { return markRestored(tx, now) })
	}
	return errors.Join(err, source.Close())
}

func copyBucket(target *bolt.DB, from *bolt.Bucket, name []byte) error {
	if from == nil {
		return errors.New("the snapshot has no such bucket")
	}
	c := from.Cursor()
	k, v := c.First()
	for k != nil {
		err := target.Update(func(tx *bolt.Tx) error {
			to, err := tx.CreateBucketIfNotExists(name)
			if err != nil {
				return err
			}
			for n := 0; n < copyBatch && k != nil; n++ {
				if err := to.Put(k, v); err != nil {
					return err
				}
				k, v = c.Next()
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// markRestored writes RestoredKey, at the first revision of the restored store.
func markRestored(tx *bolt.Tx, now time.Time) error {
	revision := firstRevision(lastRevision(tx), now)
	value, err := proto.Marshal(&mvccpb.KeyValue{
		Key: []byte(RestoredKey), Value: []byte(now.UTC().Format(time.RFC3339)),
		CreateRevision: revision, ModRevision: revision, Version: 1,
	})
	if err != nil {
		return err
	}
	if err := tx.Bucket(schema.Key.Name()).Put(revisionKey(revision), value); err != nil {
		return err
	}
	return beginAt(tx, revision)
}
