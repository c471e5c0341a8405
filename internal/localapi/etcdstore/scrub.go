package etcdstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// etcd has no call that retires its log. It starts a new segment when a segment is full, and deletes the
// segments that are older than both the last two and its last snapshot. So Scrub writes filler values.
// They fill more than two segments, and cause a snapshot after the first segment.
const (
	fillerKey     = "/holdfast.dev/filler"
	fillerWrites  = 2*snapshotEntries + 24
	fillerSize    = 5 * logSegment / 2 / fillerWrites
	fillerWorkers = 16 // etcd syncs its log once for all waiting writes
)

// purgeTimeout bounds the wait for etcd, which deletes old segments every 30 seconds.
const purgeTimeout = 5 * time.Minute

// Scrub removes overwritten and deleted values from the store's files: from the history, the free
// pages of the database, and the log. It writes about 20 MiB and takes up to a minute. Watchers that
// are behind must list again.
func (s *Store) Scrub(ctx context.Context) error {
	if shortage := s.Shortage(); shortage != nil {
		return errors.New(shortage.Message)
	}
	logDir := os.DirFS(filepath.Join(s.dir, "member", "wal"))
	segments, err := fs.Glob(logDir, "*.wal")
	if err != nil {
		return err
	}

	client := s.Client()
	filler := strings.Repeat("-", fillerSize)
	var group errgroup.Group
	group.SetLimit(fillerWorkers)
	for range fillerWrites {
		group.Go(func() error {
			_, err := client.Put(ctx, fillerKey, filler)
			return err
		})
	}

	if err := group.Wait(); err != nil {
		return fmt.Errorf("advance the store's log: %w", err)
	}
	if _, err := client.Delete(ctx, fillerKey); err != nil {
		return fmt.Errorf("advance the store's log: %w", err)
	}
	if err := s.compact(ctx, client); err != nil {
		return err
	}

	backend := s.server.Server.Backend()
	if freeBytes(s.dir) < uint64(backend.SizeInUse())+minFreeToGrow {
		return fmt.Errorf("the disk of %s has no space for a copy of the store", s.dir)
	}
	if err := backend.Defrag(); err != nil {
		return fmt.Errorf("defragment the store: %w", err)
	}
	s.guard.requestMaintenance() // preallocates the new database
	return waitForRemoval(ctx, logDir, segments)
}

func waitForRemoval(ctx context.Context, dir fs.FS, files []string) error {
	ctx, cancel := context.WithTimeout(ctx, purgeTimeout)
	defer cancel()
	exists := func(file string) bool {
		_, err := fs.Stat(dir, file)
		return err == nil
	}
	for slices.ContainsFunc(files, exists) {
		if !retry.Sleep(ctx, time.Second) {
			return fmt.Errorf("wait for etcd to delete its old log: %w", ctx.Err())
		}
	}
	return nil
}
