package etcdstore

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestFirstRevision(t *testing.T) {
	const year = 365 * 24 * 3600 * 1000
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, test := range []struct {
		name string
		last int64
		now  time.Time
		want int64
	}{
		{"empty", 0, now, year},
		{"a first store", 200, now, year},
		{"a store that was restored a second ago", year - 1000, now, year},
		{"the clock is not set", 200, time.Unix(60, 0), 200 + revisionsAhead},
		{"the clock is behind the snapshot", year + 200, now, year + 200 + revisionsAhead},
	} {
		if got := firstRevision(test.last, test.now); got != test.want {
			t.Errorf("%s: got %d, want %d", test.name, got, test.want)
		}
	}
}

// Each store must begin above the revisions of the one that it replaces, and expire that store's watches.
func TestReplacementsReuseNoRevision(t *testing.T) {
	var seen int64
	use := func(name, dir string, hasServed bool) *Store {
		s := open(t, Config{Dir: dir, RunDir: t.TempDir(), HasServed: hasServed, Log: testLog})
		client := s.Client()
		defer func() { _ = client.Close() }()
		put, err := client.Put(t.Context(), "key", name)
		if err != nil {
			t.Fatal(err)
		}
		if put.Header.Revision <= seen {
			t.Fatalf("%s: revision %d follows %d", name, put.Header.Revision, seen)
		}
		if seen > 0 {
			response := <-client.Watch(t.Context(), "key", clientv3.WithRev(seen))
			if err := response.Err(); !errors.Is(err, rpctypes.ErrCompacted) {
				t.Errorf("%s: a watch from the former store: got %v, want ErrCompacted", name, err)
			}
		}
		seen = put.Header.Revision
		return s
	}
	var content bytes.Buffer
	if err := use("first", t.TempDir(), false).Snapshot(&content); err != nil {
		t.Fatal(err)
	}
	snapshot := filepath.Join(t.TempDir(), "snapshot")
	if err := os.WriteFile(snapshot, content.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}

	for i, name := range []string{"restored", "restored again"} {
		dir := t.TempDir()
		at := time.Now().Add(time.Duration(i-2) * time.Minute)
		if err := Restore(t.Context(), dir, snapshot, at, testLog); err != nil {
			t.Fatal(err)
		}
		use(name, dir, true)
	}
	use("empty", t.TempDir(), true)
}
