package etcdstore

import (
	"encoding/binary"
	"time"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/server/v3/storage/schema"
)

const (
	// epoch is the start of 2026 in Unix milliseconds. Counting from there keeps revisions short.
	epoch = 1_767_225_600_000
	// revisionsAhead is more than a store writes in its life.
	revisionsAhead = 1_000_000_000
)

// firstRevision returns the first revision of a store that replaces another. It must be above all that
// clients have seen, or a stale update could succeed, and a watch would silently miss changes.
//
// The replaced store may be damaged, on a lost host, or itself a restore of the same snapshot. So the
// revision comes from the clock, since no store averages a write a millisecond. If the clock is
// behind, the only guide is last, the revision of the restored snapshot.
func firstRevision(last int64, now time.Time) int64 {
	if clock := now.UnixMilli() - epoch; clock > max(last, revisionsAhead) {
		return clock
	}
	return last + revisionsAhead
}

// lastRevision returns the revision of a database's last write, or 0.
func lastRevision(tx *bolt.Tx) int64 {
	keys := tx.Bucket(schema.Key.Name())
	if keys == nil {
		return 0
	}
	key, _ := keys.Cursor().Last()
	if len(key) < 8 {
		return 0
	}
	return int64(binary.BigEndian.Uint64(key))
}

// beginAt schedules a compaction up to a revision. etcd then continues from there, and older watches
// fail, so that their clients list again.
func beginAt(tx *bolt.Tx, revision int64) error {
	return tx.Bucket(schema.Meta.Name()).Put(schema.ScheduledCompactKeyName, revisionKey(revision))
}

// revisionKey encodes a revision as etcd does: main, "_", sub.
func revisionKey(main int64) []byte {
	key := append(binary.BigEndian.AppendUint64(nil, uint64(main)), '_')
	return binary.BigEndian.AppendUint64(key, 0)
}
