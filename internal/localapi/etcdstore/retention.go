package etcdstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// retentionPeriod is how far back a watch can start, as upstream. History is dropped after one to two
// such periods.
const retentionPeriod = 5 * time.Minute

// retention bounds the store's history. Upstream's compactor coordinates with other servers through a
// key that it writes in every period, so it would never let an idle store rest.
type retention struct {
	// markedAt is when the revision was last noted. A period later, the store is compacted up to that
	// revision.
	markedAt  time.Time
	marked    int64 // the revision at markedAt
	compacted int64 // the revision of the last compaction
}

// dropOldHistory compacts the store up to the revision that it had a period ago. It writes nothing if
// no revision has been added since the last compaction.
func (s *Store) dropOldHistory(ctx context.Context, client *clientv3.Client, now time.Time) error {
	r := &s.retention
	// The margin absorbs the jitter of maintenance runs.
	if now.Sub(r.markedAt) < retentionPeriod-time.Second {
		return nil
	}
	if r.marked > r.compacted {
		_, err := client.Compact(ctx, r.marked)
		if err != nil && !errors.Is(err, rpctypes.ErrCompacted) {
			return fmt.Errorf("compact the store: %w", err)
		}
		r.compacted = r.marked
	}
	r.marked = s.server.Server.KV().Rev()
	if r.markedAt.IsZero() {
		// The first mark needs no compaction of its own. The start writes to the store, so the next mark
		// is higher, and its compaction also drops the history of earlier processes.
		r.compacted = r.marked
	}
	r.markedAt = now
	return nil
}
