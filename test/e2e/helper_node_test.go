package e2e

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// The binaries under test, built by "make build" and test/runner/run.
var (
	binDir      = filepath.Join("..", "..", "bin")
	holdfastBin = mustAbs(cmp.Or(os.Getenv("HOLDFAST_BINARY"), filepath.Join(binDir, "holdfast")))
	kubectlBin  = mustAbs(filepath.Join(binDir, "tools", "kubectl"))
	ctrBin      = mustAbs(filepath.Join(binDir, "runtime", "ctr"))
)

func mustAbs(path string) string {
	abs, err := filepath.Abs(path)
	if err != nil {
		panic(err)
	}
	return abs
}

// waitTimeout bounds every wait. It does not assert speed; it only keeps a broken node from hanging
// the run. A loaded host can be ten times slower than an idle one.
const waitTimeout = 4 * time.Minute

// A node is one instance under test, with its own root directory.
type node struct {
	t     *testing.T
	root  string
	name  string
	flags []string // additional flags for "holdfast up"
	env   []string // additional environment for every command
	netns string   // network namespace; empty for the host's

	instances map[string]*instance.Instance // every instance that the node has had, by ID
}

// needNode skips t unless a node can run. test/runner/run counts such a skip as a failure.
func needNode(t *testing.T) {
	t.Helper()
	testenv.Need(t, "root", "runtime")
	for _, bin := range []string{holdfastBin, kubectlBin, ctrBin} {
		if _, err := os.Stat(bin); err != nil {
			t.Skipf(`%v: run "make build bin/tools/kubectl" first`, err)
		}
	}
}

// newNode returns a node that is not running yet. It is uninstalled when the test ends.
func newNode(t *testing.T) *node {
	t.Helper()
	needNode(t)
	root, err := os.MkdirTemp("", "holdfast-e2e-") //nolint:usetesting // outlives the test's own clean-up: uninstall comes first
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(root); err != nil {
			t.Errorf("remove the root directory: %v", err)
		}
	})
	return newNodeIn(t, root)
}

// newNodeIn is like newNode, with a root directory that the caller creates and removes.
func newNodeIn(t *testing.T, root string) *node {
	t.Helper()
	n := &node{t: t, root: root, name: "edge-1", instances: map[string]*instance.Instance{}}
	t.Cleanup(func() {
		n.t = t // a step may have replaced it
		if t.Failed() {
			n.dump()
		} else {
			n.leaksNothing()
		}
		if _, err := instance.Open(n.root); err == nil {
			if out, err := n.try("uninstall", "--yes"); err != nil {
				t.Errorf("uninstall: %v\n%s", err, out)
			}
		}
		n.isGone()
	})
	return n
}

// startNode returns a node that is ready.
func startNode(t *testing.T) *node {
	t.Helper()
	n := newNode(t)
	n.up()
	return n
}

// up starts the node in the background and returns what the command printed.
func (n *node) up() string {
	n.t.Helper()
	out, err := n.tryUp()
	if err != nil {
		n.t.Fatalf("holdfast up: %v\n%s", err, out)
	}
	return out
}

func (n *node) tryUp() (string, error) {
	n.t.Helper()
	out, err := n.try(append([]string{"up", "--detach", "--node-name", n.name, "--api-port", "0", "--kubelet-port", "0"}, n.flags...)...)
	if in, errOpen := instance.Open(n.root); errOpen == nil {
		n.instances[in.ID] = in
	}
	return out, err
}

// dump logs diagnostics after a failure.
func (n *node) dump() {
	for _, args := range [][]string{{"status", "-o", "wide"}, {"kubectl", "get", "pods,events", "-A", "-o", "wide"}} {
		out, _ := n.try(args...)
		n.t.Logf("holdfast %s:\n%s", strings.Join(args, " "), out)
	}
	for _, name := range []string{"holdfast.log", "containerd.log"} {
		data, err := os.ReadFile(filepath.Join(n.root, "logs", name))
		if err != nil {
			continue
		}
		if len(data) > 12000 {
			data = data[len(data)-12000:]
		}
		n.t.Logf("%s:\n%s", name, data)
	}
}

// eventually waits until check returns nil.
func (n *node) eventually(what string, check func() error) {
	n.t.Helper()
	if err := await(check); err != nil {
		n.t.Fatalf("%s: not within %v: %v", what, waitTimeout, err)
	}
}

func (n *node) openInstance() *instance.Instance {
	n.t.Helper()
	in, err := instance.Open(n.root)
	if err != nil {
		n.t.Fatal(err)
	}
	return in
}

// subtest runs f with the node's helpers bound to the subtest.
func (n *node) subtest(name string, f func(t *testing.T)) {
	parent := n.t
	defer func() { n.t = parent }()
	parent.Run(name, func(t *testing.T) {
		n.t = t
		f(t)
	})
}

// step runs one step of a scenario, and stops the scenario if the step fails.
func step(t *testing.T, name string, f func(*testing.T)) {
	t.Helper()
	if !t.Run(name, f) {
		t.FailNow()
	}
}

// bounded returns a context that expires after waitTimeout. It outlives the test's context so that
// cleanup functions can use it.
func (n *node) bounded() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(n.t.Context()), waitTimeout)
}

// await polls check until it returns nil or waitTimeout elapses, and returns its last result.
func await(check func() error) error {
	return testkit.Poll(waitTimeout, check)
}
