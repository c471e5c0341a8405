package etcdstore

import (
	"errors"
	"os"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

// etcd creates its log before it commits its own membership.
func TestKillDuringCreation(t *testing.T) {
	dir := t.TempDir()
	metadata, err := proto.Marshal(new(etcdserverpb.Metadata))
	if err != nil {
		t.Fatal(err)
	}
	log, err := wal.Create(zap.NewNop(), walDir(stagingDir(dir)), metadata)
	if err != nil {
		t.Fatal(err)
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}

	s := open(t, Config{Dir: dir, RunDir: t.TempDir(), Log: testLog})
	if !write(t.Context(), t, s, "key", 1) {
		t.Error("the store rejects a write")
	}
}

// withoutFormatFile returns the configuration of a closed store that has one key, and has lost its format file.
func withoutFormatFile(t *testing.T) Config {
	t.Helper()
	cfg := Config{Dir: t.TempDir(), RunDir: t.TempDir(), HasServed: true, Log: testLog}
	first, err := Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	client := first.Client()
	if _, err := client.Put(t.Context(), "key", "value"); err != nil {
		t.Error(err)
	}
	_ = client.Close() // returns only its own cancellation
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(formatFile(cfg.Dir)); err != nil {
		t.Fatal(err)
	}
	return cfg
}

func TestLostFormatFileCostsNoData(t *testing.T) {
	client := open(t, withoutFormatFile(t)).Client()
	defer func() { _ = client.Close() }()
	got, err := client.Get(t.Context(), "key")
	if err != nil || len(got.Kvs) != 1 {
		t.Errorf("got %v, %v; want the key", got, err)
	}
}

func TestDatabaseAloneIsDamage(t *testing.T) {
	cfg := withoutFormatFile(t)
	if err := filetree.Remove(walDir(cfg.Dir)); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), cfg); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
}
