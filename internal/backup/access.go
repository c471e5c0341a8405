package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/backup/freeze"
	"github.com/holdfast-dev/holdfast/internal/backup/storefile"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// An access is how a command reaches a node: through the agent of a running node, or directly, under the
// lock of a stopped node.
type access struct {
	in     *instance.Instance
	config nodeconfig.Config
	gate   *claimdata.Gate // the only way to the data of claims
	// running indicates that another process, normally the agent, has the node's lock.
	running bool
	// yieldsToCommands indicates a scheduled backup, which waits for the commands that use claims.
	yieldsToCommands bool
}

// withNode runs use with access to a node. A stopped node cannot start meanwhile.
func withNode(in *instance.Instance, use func(access) error) (err error) {
	a := access{in: in}

	release, err := in.Lock()
	switch {
	case errors.Is(err, instance.ErrRunning):
		a.running = true
	case err != nil:
		return err
	default:
		defer func() { err = errors.Join(err, release()) }()
		if err := Finish(in.Root); err != nil {
			return err
		}
	}

	a.config, err = nodeconfig.LoadSaved(in)
	if err != nil {
		return err
	}
	a.gate = a.config.Gate(in)
	return use(a)
}

// withClaims runs use with access to the data of the node's claims. backups are the backup files that the
// command reads or writes, and the other backups beside them.
func (a access) withClaims(ctx context.Context, progress claimdata.Progress, backups []string, use func(*claimdata.Session) error) error {
	cfg := claimdata.SessionConfig{Progress: progress, Backups: backups}
	switch {
	case !a.running:
		if err := freeze.CheckNoPods(ctx, a.in); err != nil {
			return err
		}
	case a.yieldsToCommands:
		agent := yieldingAgent{Agent: freeze.Client{Instance: a.in}, in: a.in, progress: progress}
		// A volume cannot even be checked while an import is writing to it.
		lock, err := agent.awaitCommands(ctx)
		if err != nil {
			return err
		}
		if err := lock.Close(); err != nil {
			return err
		}
		cfg.Agent = agent
	default:
		onWait := func() { progress.Step("waiting for the freeze of the scheduled backup to end") }
		lock, err := awaitLock(ctx, a.in, claimsLock, unix.LOCK_SH, onWait)
		if err != nil {
			return err
		}
		defer lock.Close() //nolint:errcheck // nothing is written to it
		cfg.Agent = freeze.Client{Instance: a.in}
	}

	session := a.gate.Open(cfg)
	err := use(session)
	return errors.Join(err, session.Close())
}

// tempDir returns the directory for the temporary files of a command that writes no file itself.
func (a access) tempDir() string {
	var disk unix.Statfs_t
	err := unix.Statfs(a.in.Root, &disk)
	freeBytes := disk.Bfree * uint64(disk.Bsize)
	isFull := err == nil && freeBytes < 2*nodeReserve
	if isFull && a.running {
		return a.in.Run() // The run directory is in memory, so a node with a full disk can still be read.
	}
	return a.in.Root
}

// withStoreCopy runs use with the path of a copy of the store, a temporary file in dir.
func (a access) withStoreCopy(ctx context.Context, dir string, reserved reserve, use func(path string) error) (err error) {
	store, err := newTempFile(dir, reserved)
	if err != nil {
		return fmt.Errorf("copy the store: %w", err)
	}
	defer func() { err = errors.Join(err, store.remove()) }()
	if err := a.copyStore(ctx, store.writer()); err != nil {
		return err
	}
	return use(store.Name())
}

// copyStore writes a snapshot of the store to w: from the files of a stopped node, or through the agent.
func (a access) copyStore(ctx context.Context, w io.Writer) error {
	if !a.running {
		return etcdstore.SnapshotDir(ctx, a.in.Path("etcd"), slog.New(slog.DiscardHandler), w)
	}
	err := control.NewClient(a.in.ControlSocket()).Store(ctx, w)
	if errors.Is(err, control.ErrNotRunning) {
		if err := a.in.CheckLocal(); err != nil {
			return err
		}
		pid, _ := a.in.Running()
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

func objectsOf(store storefile.Contents) claimdata.Objects {
	return claimdata.Objects{Claims: store.Claims, Volumes: store.Volumes}
}

// objects returns the node's claims and PersistentVolumes.
func (a access) objects(ctx context.Context) (claimdata.Objects, error) {
	store, err := a.contents(ctx)
	return objectsOf(store), err
}

// contents summarizes the node's store.
func (a access) contents(ctx context.Context) (store storefile.Contents, _ error) {
	dir := a.in.Root
	if a.running {
		dir = a.in.Run() // The run directory is in memory, so data can be exported from a full disk.
	}
	err := a.withStoreCopy(ctx, dir, reserve{}, func(path string) (err error) {
		store, err = readStore(path)
		return err
	})
	return store, err
}
