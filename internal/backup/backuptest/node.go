package backuptest

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A Node is a root directory with a real store, and nothing else of a node.
type Node struct {
	*instance.Instance
	T     *testing.T
	Store *etcdstore.Store
}

// NewNode creates a node with the settings cfg.
func NewNode(t *testing.T, cfg nodeconfig.Config) *Node {
	t.Helper()
	root := t.TempDir()
	WriteTree(t, root, map[string]string{
		"instance.json":      `{"version": 1, "id": "0a1b2c", "subnet": "10.99.0.0/24"}`,
		"manifests/web.yaml": "kind: Pod",
		"pki/ca.key":         "key",
		"state/applied.json": "{}",
	})
	in, err := instance.Open(root)
	testkit.Must(t, err)
	cfg.RootDir, cfg.NodeName = in.Root, "edge-1"
	cfg, err = cfg.Complete()
	testkit.Must(t, err)
	testkit.Must(t, nodeconfig.Save(in, cfg))
	runDir, err := os.MkdirTemp("", "store-") //nolint:usetesting // the path of a socket must be short
	testkit.Must(t, err)
	store, err := etcdstore.Open(t.Context(), etcdstore.Config{Dir: filepath.Join(runDir, "data"), RunDir: runDir, Log: slog.New(slog.DiscardHandler)})
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, errors.Join(store.Close(), filetree.Remove(runDir))) })
	return &Node{in, t, store}
}

// Put writes an object to the store.
func (n *Node) Put(key, value string) {
	n.T.Helper()
	_, err := n.Store.Client().Put(n.T.Context(), etcdstore.KeyPrefix+"/"+key, value)
	testkit.Must(n.T, err)
}
