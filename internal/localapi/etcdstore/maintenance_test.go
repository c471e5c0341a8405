package etcdstore

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"golang.org/x/sys/unix"
)

var testLog = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))

// startStore runs a store until the test ends.
func startStore(t *testing.T, quota int64) *Store {
	t.Helper()
	dir := t.TempDir()
	s, err := startEtcd(t.Context(), Config{Dir: dir, RunDir: filepath.Join(dir, "run"), quota: quota, Log: testLog})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.stop)
	return s
}

// putMany writes count values of size bytes under distinct keys.
func putMany(t *testing.T, client *clientv3.Client, prefix string, count, size int, opts ...clientv3.OpOption) error {
	t.Helper()
	value := strings.Repeat("x", size)
	for i := range count {
		if _, err := client.Put(t.Context(), fmt.Sprintf("%s/%d", prefix, i), value, opts...); err != nil {
			return err
		}
	}
	return nil
}

// At its own quota etcd rejects writes until its alarm is cleared. Maintenance reclaims deleted data
// and clears it.
func TestRecoversFromQuota(t *testing.T) {
	s := startStore(t, 24<<20)
	client := s.Client()
	full := guarded{kubernetes.Client{Client: client}, s.guard}
	put := func(key string, size int) error {
		_, err := full.OptimisticPut(t.Context(), key, make([]byte, size), 0, kubernetes.PutOptions{})
		return err
	}
	fillPastGuard(t, s)
	err := put("/b", 1)
	if err == nil || !strings.Contains(err.Error(), "delete objects") {
		t.Fatalf("got %v, want the remedy", err)
	}
	if err := s.reclaim(t.Context(), client); err != nil {
		t.Fatal(err)
	}
	if err := put("/b", 1); err == nil {
		t.Error("nothing was deleted, yet a write was accepted")
	}
	if _, err := client.Delete(t.Context(), "/a", clientv3.WithPrefix()); err != nil {
		t.Fatal(err)
	}
	// A slow reader delays the release of freed pages until the next run.
	var rejected error
	for range 10 {
		if err := s.reclaim(t.Context(), client); err != nil {
			t.Fatal(err)
		}
		if rejected = put("/b", 1); rejected == nil {
			break
		}
	}
	if rejected != nil {
		t.Errorf("after reclaiming space: %v", rejected)
	}
	if size := s.server.Server.Backend().Size(); size > 1<<20 {
		t.Errorf("the database has %d bytes, want them released", size)
	}
	if got, want := allocated(t, DatabaseFile(s.dir)), s.allocated; want == 0 || got < want {
		t.Errorf("%d of %d bytes of the database have blocks", got, want)
	}
}

// Events expire with their lease, and their space is reused.
func TestEventsAreBounded(t *testing.T) {
	s := startStore(t, 0)
	client := s.Client()
	var after []int64
	for range 3 {
		lease, err := client.Grant(t.Context(), 3600)
		if err != nil {
			t.Fatal(err)
		}
		if err := putMany(t, client, "/registry/events/default", 3000, 800, clientv3.WithLease(lease.ID)); err != nil {
			t.Fatal(err)
		}
		if _, err := client.Revoke(t.Context(), lease.ID); err != nil { // as when it expires
			t.Fatal(err)
		}
		if err := s.compact(t.Context(), client); err != nil { // as happens after five minutes
			t.Fatal(err)
		}
		s.server.Server.Backend().ForceCommit()
		after = append(after, s.server.Server.Backend().Size())
	}
	if after[2] > after[0]+after[0]/4 {
		t.Errorf("sizes after each round: %d, want no growth", after)
	}
}

func allocated(t *testing.T, file string) int64 {
	t.Helper()
	var st unix.Stat_t
	if err := unix.Stat(file, &st); err != nil {
		t.Fatal(err)
	}
	return st.Blocks * 512
}
