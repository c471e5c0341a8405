package etcdstore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

const (
	// maintenanceInterval is the time between two checks. A check reads a few counters and rarely
	// finds work.
	maintenanceInterval = time.Minute
	// minDefragGain is the least space that defragmentation must release, since it blocks the store
	// while it rewrites the database.
	minDefragGain = 16 << 20
	// commitsToCount is the number of commits, with a margin, after which freed pages are counted
	// as free.
	commitsToCount = 4
)

// maintain limits the size of the store's files until ctx is done. Compaction drops old history and
// the database reuses that space, but only defragmentation returns it to the filesystem.
func (s *Store) maintain(ctx context.Context) {
	client := s.Client()
	tick := notify.NewTicker(maintenanceInterval)
	defer tick.Stop()
	hadShortage := false
	for {
		shortage := s.Shortage()
		switch {
		case shortage != nil && !hadShortage:
			s.log.Warn("the store rejects new objects", "reason", shortage.Message)
		case shortage == nil && hadShortage:
			s.log.Info("the store accepts new objects again")
		}
		hadShortage = shortage != nil
		// The three tasks are independent.
		errHistory := s.dropOldHistory(ctx, client, time.Now())
		errReclaim := s.reclaim(ctx, client)
		errReserve := s.guard.reserve.refill()
		if err := errors.Join(errHistory, errReclaim, errReserve); err != nil && ctx.Err() == nil {
			s.log.Warn("store maintenance failed; will retry", "err", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-s.guard.maintenanceDue:
			// One run covers all writes in the meantime.
			if !sleep(ctx, time.Second) {
				return
			}
		}
	}
}

// sleep waits for d and reports whether ctx is still active.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// reclaim compacts, defragments and clears the quota alarm, as far as needed.
func (s *Store) reclaim(ctx context.Context, client *clientv3.Client) error {
	backend := s.server.Server.Backend()
	hasAlarm := s.guard.alarm.Load()
	if hasAlarm || s.compactionDue() {
		began := time.Now()
		if err := s.compact(ctx, client); err != nil {
			return err
		}
		if err := s.refreshSizeInUse(ctx); err != nil {
			return err
		}
		s.compactedAt = began
		s.compactedSize = backend.SizeInUse()
	}

	gain := backend.Size() - backend.SizeInUse()
	isMostlyFree := gain > backend.Size()/2
	isDue := hasAlarm || isMostlyFree
	if isDue && gain > minDefragGain && s.hasSpaceForCopy() {
		before := backend.Size()
		if err := backend.Defrag(); err != nil {
			return fmt.Errorf("defragment the store: %w", err)
		}
		s.log.Info("store defragmented", "freed", before-backend.Size())
	}

	s.preallocate()
	if hasAlarm && backend.Size() < etcdQuota(s.guard.maxSizeToCreate()) {
		return s.clearAlarm(ctx, client)
	}
	return nil
}

// hasSpaceForCopy reports whether the disk has space for the copy of the database that defragmentation writes.
func (s *Store) hasSpaceForCopy() bool {
	return freeBytes(s.dir) > uint64(s.SizeInUse())+minFreeToGrow
}

// compactionDue reports whether dropping the history early may end a shortage, or must prevent etcd's
// alarm. A compaction makes watchers list again, so it must not follow every routine write to a full
// store.
func (s *Store) compactionDue() bool {
	size := s.SizeInUse()
	if size <= s.guard.maxSizeToCreate() {
		return false
	}
	lastCleanup := s.guard.lastCleanup.Load()
	deleted := lastCleanup != nil && lastCleanup.After(s.compactedAt)
	hasGrown := size-s.compactedSize > s.quota/16
	isOverdue := time.Since(s.compactedAt) >= maintenanceInterval
	return deleted || hasGrown || isOverdue
}

// refreshSizeInUse updates the reported size in use. The database counts the pages that a commit
// freed only at a later commit, once their readers are gone, and an idle store has no later commit. So
// refreshSizeInUse forces commits that change nothing.
func (s *Store) refreshSizeInUse(ctx context.Context) error {
	backend := s.server.Server.Backend()
	backend.ForceCommit()
	for range commitsToCount {
		tx := backend.BatchTx()
		tx.LockOutsideApply()
		tx.UnsafeDelete(schema.Meta, []byte("holdfast: no such key"))
		tx.Unlock()
		backend.ForceCommit()
		if !sleep(ctx, 5*time.Millisecond) { // the previous read transaction is released asynchronously
			return ctx.Err()
		}
	}
	return nil
}

// compact drops all history, of which five minutes are normally retained. Watchers that are
// behind must list again.
func (s *Store) compact(ctx context.Context, client *clientv3.Client) error {
	latest, err := client.Get(ctx, KeyPrefix, clientv3.WithCountOnly())
	if err != nil {
		return fmt.Errorf("read the store's revision: %w", err)
	}
	_, err = client.Compact(ctx, latest.Header.Revision, clientv3.WithCompactPhysical())
	if err != nil && !errors.Is(err, rpctypes.ErrCompacted) {
		return fmt.Errorf("compact the store: %w", err)
	}
	return nil
}

// clearAlarm makes etcd accept writes again after it exceeded its quota.
func (s *Store) clearAlarm(ctx context.Context, client *clientv3.Client) error {
	member := uint64(s.server.Server.MemberID())
	_, err := client.AlarmDisarm(ctx, &clientv3.AlarmMember{MemberID: member, Alarm: pb.AlarmType_NOSPACE})
	if err != nil {
		return fmt.Errorf("clear the store's quota alarm: %w", err)
	}
	s.guard.alarm.Store(false)
	return nil
}

// preallocate allocates blocks for the whole database file. The file grows sparsely, a write into a
// hole fails on a full disk, and etcd does not survive that. If allocation is unsupported or fails,
// only the guard protects the store.
func (s *Store) preallocate() {
	f, err := os.OpenFile(DatabaseFile(s.dir), os.O_RDWR, 0)
	if err != nil {
		return
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Size() == s.allocated {
		return
	}
	if unix.Fallocate(int(f.Fd()), 0, 0, info.Size()) == nil {
		s.allocated = info.Size()
	}
}
