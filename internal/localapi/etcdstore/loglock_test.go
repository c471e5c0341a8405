package etcdstore

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.uber.org/zap"
)

func TestLockedLogIsNoDamage(t *testing.T) {
	cfg := withoutFormatFile(t)
	openLog := func() (*wal.WAL, error) { return wal.Open(zap.NewNop(), walDir(cfg.Dir), new(walpb.Snapshot)) }
	synctest.Test(t, func(t *testing.T) {
		log, err := openLog()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Open(t.Context(), cfg); !errors.Is(err, ErrLocked) {
			t.Errorf("a lock that lasts: got %v, want ErrLocked", err)
		}
		if _, err := openLog(); !errors.Is(openError(cfg.Dir, err), ErrLocked) {
			t.Errorf("a lock that etcd meets: %v does not count as ErrLocked", err)
		}

		closed := make(chan error)
		time.AfterFunc(time.Second, func() { closed <- log.Close() })
		if err := errors.Join(awaitLogUnlocked(t.Context(), cfg.Dir), <-closed); err != nil {
			t.Errorf("a lock that ends: %v", err)
		}
	})
}
