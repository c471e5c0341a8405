package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/claimdata"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/hold"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/storefile"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// An access is a command's access to a node: through its agent or, if it is stopped, under its lock.
type access struct{ *claimdata.Node }

// withNode runs use with access to a node. A stopped node cannot start meanwhile.
func withNode(in *instance.Instance, progress claimdata.Progress, use func(access) error) (err error) {
	a := access{Node: &claimdata.Node{Instance: in, Progress: progress}}
	release, err := in.Lock()
	if a.Running = errors.Is(err, instance.ErrRunning); !a.Running {
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, release()) }()
		if err := Finish(in.Root); err != nil {
			return err
		}
	}
	if a.Config, err = nodeconfig.LoadSaved(in); err != nil {
		return err
	}
	return errors.Join(use(a), a.Close())
}

// checkPods returns an error if pods run that nothing can freeze.
func (a access) checkPods(ctx context.Context) error {
	if a.Running {
		return nil
	}
	return hold.CheckNoPods(ctx, a.Instance)
}

// withStoreCopy runs use with the path of a copy of the store, a temporary file in dir.
func (a access) withStoreCopy(ctx context.Context, dir string, use func(path string) error) (err error) {
	store, err := newTempFile(dir, 0)
	if err != nil {
		return fmt.Errorf("copy the store: %w", err)
	}
	defer func() { err = errors.Join(err, store.remove()) }()
	if err := a.copyStore(ctx, store); err != nil {
		return err
	}
	return use(store.Name())
}

func (a access) copyStore(ctx context.Context, w io.Writer) error {
	if !a.Running {
		return etcdstore.SnapshotDir(ctx, a.Instance.Path("etcd"), slog.New(slog.DiscardHandler), w)
	}
	err := control.NewClient(a.Instance.ControlSocket()).Store(ctx, w)
	if errors.Is(err, control.ErrNotRunning) {
		pid, _ := a.Instance.Running()
		return fmt.Errorf("process %s is starting, stopping or copying the node: wait for it", pid)
	}
	return err
}

// readStore checks and summarizes a copy of the store.
func readStore(path string) (storefile.Contents, error) {
	if err := etcdstore.CheckSnapshot(path); err != nil {
		return storefile.Contents{}, err
	}
	return storefile.Read(path)
}

// find returns the volume of a claim.
func (a access) find(ctx context.Context, claim string) (v *claimdata.Volume, err error) {
	dir := a.Instance.Root
	if a.Running {
		dir = a.Instance.Run() // in memory, so that data can be exported from a full disk
	}
	err = a.withStoreCopy(ctx, dir, func(path string) error {
		contents, err := readStore(path)
		if err == nil {
			v, err = claimdata.Find(contents.Claims, contents.Volumes, claim)
		}
		return err
	})
	return v, err
}
