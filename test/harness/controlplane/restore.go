package controlplane

import (
	"context"
	"os"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// Snapshot copies etcd's data, and returns the directory of the copy.
func (c *Test) Snapshot() string {
	c.t.Helper()
	snapshot := filepath.Join(c.t.TempDir(), "etcd")
	c.Freeze(Etcd)
	defer c.Thaw(Etcd)
	c.must(os.CopyFS(snapshot, os.DirFS(c.path("etcd"))))
	return snapshot
}

// Restore has the effect of "etcdutl snapshot restore --bump-revision N --mark-compacted": the objects are those of
// the snapshot, with their old resource versions, and the store has a higher revision than before and no history.
// It restarts all components.
func (c *Test) Restore(snapshot string) {
	c.t.Helper()
	c.Kill(Scheduler, ControllerManager, APIServer)
	var last int64
	c.withEtcd(func(ctx context.Context, etcd *clientv3.Client) (err error) {
		last, err = nextRevision(ctx, etcd)
		return err
	})

	c.Kill(Etcd)
	c.must(os.RemoveAll(c.path("etcd")))
	c.must(os.CopyFS(c.path("etcd"), os.DirFS(snapshot)))
	c.Resume(Etcd)
	c.withEtcd(func(ctx context.Context, etcd *clientv3.Client) error {
		for {
			revision, err := nextRevision(ctx, etcd)
			if err != nil {
				return err
			}
			if revision > last {
				_, err := etcd.Compact(ctx, revision)
				return err
			}
		}
	})
	c.Resume(APIServer, ControllerManager, Scheduler)
}

func (c *Test) withEtcd(use func(context.Context, *clientv3.Client) error) {
	c.t.Helper()
	etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{"unix://" + socketPath(c.cfg.Dir)}, Logger: zap.NewNop()})
	c.must(err)
	defer func() { c.must(etcd.Close()) }()
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Minute)
	defer cancel()
	c.must(use(ctx, etcd))
}

// nextRevision advances the store's revision by a write outside the API server's keys.
func nextRevision(ctx context.Context, etcd *clientv3.Client) (int64, error) {
	response, err := etcd.Put(ctx, "revision", "")
	if err != nil {
		return 0, err
	}
	return response.Header.Revision, nil
}
