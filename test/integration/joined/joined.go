// Package joined runs a node agent joined to a real control plane, for tests: the agent of
// internal/kubelet, a private containerd with its network, and upstream's etcd, API server,
// controller manager and scheduler. Each can be stopped, killed and restarted while the others run.
//
// The agent is a separate process, a re-execution of the test binary, so that a test can crash it.
// A test package that starts nodes must call [Main] from its TestMain. Like any joined node, the
// agent authenticates with a client certificate for system:node:NAME.
//
// A Node's methods must be called from the goroutine of its test.
package joined

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/leaks"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// Image is the image of the demo binary, which every node has.
const Image = runtimehost.DemoImage

// Config describes the node to start. The zero value is valid.
type Config struct {
	// Name is the node name. Default: n1.
	Name string
	// Beside is a node whose control plane to join. By default a new control plane is started.
	Beside *Node
	// APIServer holds extra arguments for a newly started API server.
	APIServer []string
	// ControllerManager holds extra arguments for a newly started controller manager.
	ControllerManager []string
	// Options are the agent's initial options; see Node.Options to change them later.
	Options Options
}

// A Node is a node agent and its runtime, joined to a control plane.
type Node struct {
	*controlplane.Test
	Name string
	// Admin is an administrator's client.
	Admin kubernetes.Interface
	// Instance locates the node's directories.
	Instance *instance.Instance
	// Options apply from the agent's next start.
	Options Options

	t          testing.TB
	kubeconfig string
	audit      string // path of the API server's audit log
	life       *life
}

// A life holds the current agent process, shared by all copies of a Node.
type life struct {
	agent *process // nil if not running
}

// In returns a copy of n that reports failures to the subtest t.
func (n *Node) In(t testing.TB) *Node {
	sub := *n
	sub.Test, sub.t = n.Test.In(t), t
	return &sub
}

// Start joins a node to a control plane until t ends, and returns once the Node object is Ready. It
// requires "root", "iptables", "ip", "runtime" and "controlplane"; see testenv.Need.
func Start(t testing.TB, cfg Config) *Node {
	t.Helper()
	testenv.Need(t, "root", "iptables", "ip", "runtime", "controlplane")
	if cfg.Name == "" {
		cfg.Name = "n1"
	}
	n := &Node{Name: cfg.Name, Options: cfg.Options, t: t, life: &life{}}
	if cfg.Beside != nil {
		n.Test, n.audit = cfg.Beside.Test.In(t), cfg.Beside.audit
	} else {
		n.Test, n.audit = startControlPlane(t, cfg)
	}
	n.Admin = n.Test.Admin()
	n.Instance = newInstance(t, filepath.Join(t.TempDir(), "root"))
	if cfg.Options.Bootstrap {
		n.kubeconfig = n.Instance.Path("kubelet.conf")
	} else {
		n.kubeconfig = n.NodeKubeconfig(cfg.Name)
	}
	t.Cleanup(n.remove)
	for _, dir := range []string{n.ManifestDir(), n.Instance.Path("kubelet"), n.Instance.Path("state"), n.Instance.Path("logs", "pods")} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	n.StartAgent()
	n.AwaitReady()
	return n
}

// newInstance creates an instance in a directory. Other instances on this host see its subnet as in
// use.
func newInstance(t testing.TB, root string) *instance.Instance {
	t.Helper()
	in, err := makeInstance(root)
	if err != nil {
		t.Fatal(err)
	}
	return in
}

func makeInstance(root string) (in *instance.Instance, err error) {
	unlock, err := instance.DefaultRegistry.Lock()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, unlock()) }()
	others, err := instance.DefaultRegistry.Others(root)
	if err != nil {
		return nil, err
	}
	var choice podnet.Choice
	for _, other := range others {
		choice.Claims = append(choice.Claims, podnet.Used{Prefix: other.Subnet, By: "the node in " + other.Root})
	}
	in, err = instance.OpenOrCreate(root, func() (p netip.Prefix, err error) {
		if choice.Routes, err = podnet.UsedSubnets(""); err != nil {
			return p, err
		}
		return choice.Choose()
	})
	if err != nil {
		return nil, err
	}
	return in, instance.DefaultRegistry.Add(in)
}

// ManifestDir returns the node's static pod directory.
func (n *Node) ManifestDir() string { return n.Instance.ManifestDir() }

// remove removes the node from the host and checks for leftovers.
func (n *Node) remove() {
	n.endAgent()
	ctx := context.WithoutCancel(n.t.Context())
	notes, err := n.host().Remove(ctx)
	for _, note := range notes {
		n.t.Log(note)
	}
	err = errors.Join(err, mounttree.Remove(n.Instance.Root), instance.DefaultRegistry.Remove(n.Instance))
	if err != nil {
		n.t.Errorf("remove the node: %v", err)
		return
	}
	left, err := leaks.Gone(ctx, leaks.Node{Instance: n.Instance})
	if err != nil || len(left) > 0 {
		n.t.Errorf("leftovers of the node: %q, %v", left, err)
	}
}

// host returns the node's private containerd.
func (n *Node) host() *runtimehost.Host {
	return runtimehost.New(hostConfig(n.Instance, slog.New(slog.DiscardHandler)))
}

func hostConfig(in *instance.Instance, log *slog.Logger) runtimehost.Config {
	return runtimehost.Config{
		RootDir: in.Root, RunDir: in.Run(), InstanceID: in.ID,
		Bridge: in.Bridge(), Subnet: in.Subnet, CgroupParent: in.CgroupParent(), Log: log,
		// In a cluster the kubelet relies on the runtime's measurements. This is containerd's default.
		LayerStatsPeriod: 10 * time.Second,
	}
}

// must fails the test if err is not nil.
func (n *Node) must(what string, err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(fmt.Errorf("%s: %w", what, err))
	}
}
