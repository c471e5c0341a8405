package etcdstore

import (
	"errors"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestDropOldHistory(t *testing.T) {
	s := startStore(t, 0)
	client := s.Client()
	now := time.Now()
	wait := func(minutes int) {
		t.Helper()
		for range minutes {
			if err := s.dropOldHistory(t.Context(), client, now); err != nil {
				t.Fatal(err)
			}
			now = now.Add(time.Minute)
		}
	}
	put := func() int64 {
		t.Helper()
		resp, err := client.Put(t.Context(), "/key", "value")
		if err != nil {
			t.Fatal(err)
		}
		return resp.Header.Revision
	}
	read := func(revision int64) error {
		_, err := client.Get(t.Context(), "/key", clientv3.WithRev(revision))
		return err
	}

	wait(1)
	old := put()
	put()
	wait(5)
	if err := read(old); err != nil {
		t.Errorf("a revision of the last five minutes: %v", err)
	}
	wait(5)
	if err := read(old); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("an older revision: got %v, want it compacted", err)
	}

	before := s.server.Server.CommittedIndex()
	wait(60)
	if got := s.server.Server.CommittedIndex() - before; got != 0 {
		t.Errorf("an idle store wrote %d entries to its log", got)
	}
}
