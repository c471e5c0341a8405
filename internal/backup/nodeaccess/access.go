// Package nodeaccess gives a command the same access to a running and to a stopped node: to its store, its
// applications and the data of its claims. Its lock files make commands and scheduled backups take turns.
package nodeaccess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/backup/freeze"
	"github.com/holdfast-dev/holdfast/internal/backup/rootswap"
	"github.com/holdfast-dev/holdfast/internal/backup/storefile"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// An Access is how a command reaches a node: through the agent of a running node, or directly, under the
// lock of a stopped node.
type Access struct {
	Node     *instance.Instance
	Settings nodeconfig.Config
	Gate     *claimdata.Gate // the only way to the data of claims
	// Running indicates that another process, normally the agent, has the node's lock.
	Running bool
	// YieldsToCommands indicates a scheduled backup, which waits for the commands that use claims.
	YieldsToCommands bool
}

// With runs use with access to a node. A stopped node cannot start meanwhile.
func With(in *instance.Instance, use func(Access) error) (err error) {
	a := Access{Node: in}

	release, err := in.Lock()
	switch {
	case errors.Is(err, instance.ErrRunning):
		a.Running = true
	case err != nil:
		return err
	default:
		defer func() { err = errors.Join(err, release()) }()
		if err := rootswap.Finish(in.Root); err != nil {
			return err
		}
	}

	a.Settings, err = nodeconfig.LoadSaved(in)
	if err != nil {
		return err
	}
	a.Gate = a.Settings.Gate(in)
	return use(a)
}

// WithClaims runs use with access to the data of the node's claims. backups are the backup files that the
// command reads or writes, and the other backups beside them.
func (a Access) WithClaims(ctx context.Context, progress claimdata.Progress, backups []string, use func(*claimdata.Session) error) error {
	cfg := a.sessionConfig(ctx)
	cfg.Progress = progress
	cfg.Backups = backups
	switch {
	case !a.Running:
		if err := freeze.CheckNoPods(ctx, a.Node); err != nil {
			return err
		}
	case a.YieldsToCommands:
		agent := yieldingAgent{Agent: freeze.Client{Instance: a.Node}, in: a.Node, progress: progress}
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
		lock, err := AwaitLock(ctx, a.Node, claimsLock, unix.LOCK_SH, onWait)
		if err != nil {
			return err
		}
		defer lock.Close() //nolint:errcheck // nothing is written to it
		cfg.Agent = freeze.Client{Instance: a.Node}
	}

	session := a.Gate.Open(cfg)
	err := use(session)
	return errors.Join(err, session.Close())
}

// CheckManifestDir returns an error if the manifest directory, which every backup contains, is on a file server
// that does not respond.
func (a Access) CheckManifestDir(ctx context.Context) error {
	if err := a.Gate.Disks.CheckResponds(ctx, cmp.Or(a.Settings.ManifestDir, a.Node.ManifestDir())); err != nil {
		return fmt.Errorf("read the manifest directory: %w", err)
	}
	return nil
}

// TempDir returns the directory for the temporary files of a command that writes no file itself.
func (a Access) TempDir() string {
	var disk unix.Statfs_t
	err := unix.Statfs(a.Node.Root, &disk)
	freeBytes := disk.Bfree * uint64(disk.Bsize)
	isFull := err == nil && freeBytes < 2*tempfile.NodeReserve
	if isFull && a.Running {
		return a.Node.Run() // The run directory is in memory, so a node with a full disk can still be read.
	}
	return a.Node.Root
}

// WithStoreCopy runs use with the path of a copy of the store, a temporary file in dir.
func (a Access) WithStoreCopy(ctx context.Context, dir string, reserved tempfile.Reserve, use func(path string) error) (err error) {
	store, err := tempfile.New(dir, reserved)
	if err != nil {
		return fmt.Errorf("copy the store: %w", err)
	}
	defer func() { err = errors.Join(err, store.Remove()) }()
	if err := a.copyStore(ctx, store.Writer()); err != nil {
		return err
	}
	return use(store.Name())
}

// copyStore writes a copy of the store to w: from the files of a stopped node, or through the agent.
func (a Access) copyStore(ctx context.Context, w io.Writer) error {
	if !a.Running {
		return etcdstore.SnapshotDir(ctx, a.Node.Path("etcd"), slog.New(slog.DiscardHandler), w)
	}
	err := control.NewClient(a.Node.ControlSocket()).Store(ctx, w)
	if errors.Is(err, control.ErrNotRunning) {
		if err := a.Node.CheckLocal(); err != nil {
			return err
		}
		pid, running := a.Node.Running()
		if !running {
			return errors.New("the agent has exited meanwhile: repeat the command")
		}
		return fmt.Errorf("process %s is starting, stopping or copying the node: wait for it", pid)
	}
	return err
}

// Objects returns the node's claims and PersistentVolumes.
func (a Access) Objects(ctx context.Context) (claimdata.Objects, error) {
	store, err := a.Contents(ctx)
	return ObjectsOf(store), err
}

// Contents summarizes the node's store.
func (a Access) Contents(ctx context.Context) (store storefile.Contents, _ error) {
	dir := a.Node.Root
	if a.Running {
		dir = a.Node.Run() // The run directory is in memory, so data can be exported from a full disk.
	}
	err := a.WithStoreCopy(ctx, dir, tempfile.Reserve{}, func(path string) (err error) {
		store, err = ReadStore(path, a.Settings.Security.PodSecurity)
		return err
	})
	return store, err
}

// AgentTimeout bounds a request that the agent can answer at once.
const AgentTimeout = time.Minute

// ListApplications returns the applications of a running node.
func ListApplications(ctx context.Context, in *instance.Instance) ([]control.Application, error) {
	ctx, cancel := context.WithTimeout(ctx, AgentTimeout)
	defer cancel()
	return control.NewClient(in.ControlSocket()).Applications(ctx)
}

// Client returns a client of the running node's API.
func (a Access) Client() (kubernetes.Interface, error) {
	config, err := a.Node.AdminConfig()
	if err != nil {
		return nil, err
	}
	return kubernetes.NewForConfig(config)
}

// AcceptContents tells the running node that the claim NAMESPACE/NAME did not start empty.
func (a Access) AcceptContents(ctx context.Context, claim string) error {
	client, err := a.Client()
	if err != nil {
		return err
	}
	namespace, name, _ := strings.Cut(claim, "/")
	patch := fmt.Appendf(nil, `{"metadata": {"annotations": {%q: "true"}}}`, lifecycle.AnnAcceptContents)
	_, err = client.CoreV1().PersistentVolumeClaims(namespace).Patch(ctx, name, types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}
