//go:build full

package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	auditv1 "k8s.io/apiserver/pkg/apis/audit/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// The binaries under test, built by "make build" and test/runner/run.
var (
	holdfastBin = mustAbs(filepath.Join("..", "..", "..", "bin", "holdfast"))
	kubeletBin  = mustAbs(filepath.Join("..", "..", "..", "bin", "holdfast-kubelet"))
	kubectlBin  = mustAbs(filepath.Join("..", "..", "..", "bin", "tools", "kubectl"))
	kubeadmBin  = mustAbs(filepath.Join("..", "..", "..", "bin", "tools", "kubeadm"))
)

const demoImage = runtimehost.DemoImage

func mustAbs(path string) string {
	abs, err := filepath.Abs(path)
	if err != nil {
		panic(err)
	}
	return abs
}

// commandTimeout bounds one command. It is not a performance assertion.
const commandTimeout = 4 * time.Minute

// auditPolicy makes the API server log the requests of nodes, without their bodies.
const auditPolicy = `apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- {level: Metadata, userGroups: ["` + user.NodesGroup + `"]}
- {level: None}
`

// A cluster is a control plane and two machines, n1 and n2.
type cluster struct {
	*controlplane.Test
	t       testing.TB
	admin   kubernetes.Interface
	network *network
	nodes   []*machine
	audit   string // path of the audit log
}

// newCluster starts a cluster whose nodes are ready, until t ends.
func newCluster(t *testing.T) *cluster {
	t.Helper()
	testenv.Need(t, "root", "iptables", "ip", "runtime", "controlplane", "busybox", "nsenter")
	for _, program := range []string{holdfastBin, kubeletBin, kubectlBin, kubeadmBin} {
		if _, err := os.Stat(program); err != nil {
			t.Fatalf("%v: make build bin/tools/kubectl bin/tools/kubeadm", err)
		}
	}
	c := &cluster{t: t, network: newNetwork(t)}
	dir := t.TempDir()
	policy := filepath.Join(dir, "policy.yaml")
	c.audit = filepath.Join(dir, "audit.log")
	if err := os.WriteFile(policy, []byte(auditPolicy), 0o600); err != nil {
		t.Fatal(err)
	}
	c.Test = controlplane.Start(t, controlplane.Config{
		Address: c.network.host().String(),
		Arguments: map[controlplane.Component][]string{
			// Only pods that opt in are evicted from an unreachable node.
			controlplane.APIServer: {"--audit-policy-file=" + policy, "--audit-log-path=" + c.audit, "--default-unreachable-toleration-seconds=3600"},
			// Mark a node unreachable sooner than by default, but not so soon that a slow host
			// looks dead.
			controlplane.ControllerManager: {"--node-monitor-grace-period=30s", "--node-monitor-period=2s"},
		},
	})
	c.admin = c.Admin()
	// Cover both kubelet binaries.
	for i, program := range [][]string{{holdfastBin, "kubelet"}, {kubeletBin}} {
		m := newMachine(t, c.Test, fmt.Sprintf("n%d", i+1), c.network, program...)
		c.nodes = append(c.nodes, m)
		m.startAgent()
	}
	for _, m := range c.nodes {
		c.awaitReady(m)
		m.importBusybox()
	}
	return c
}

// in returns a copy of c that reports failures to the subtest t.
func (c *cluster) in(t testing.TB) *cluster {
	sub := *c
	sub.t, sub.Test = t, c.In(t)
	return &sub
}

// node returns the machine of a Node.
func (c *cluster) node(name string) *machine {
	c.t.Helper()
	i := slices.IndexFunc(c.nodes, func(m *machine) bool { return m.name == name })
	if i < 0 {
		c.t.Fatalf("there is no node %q", name)
	}
	return c.nodes[i]
}

// other returns the machine that is not m.
func (c *cluster) other(m *machine) *machine {
	if c.nodes[0] == m {
		return c.nodes[1]
	}
	return c.nodes[0]
}

// awaitReady waits until pods can be scheduled on a node.
func (c *cluster) awaitReady(m *machine) {
	c.t.Helper()
	c.Eventually(m.name+" is ready", func(ctx context.Context) (bool, error) {
		select {
		case <-m.agent.done:
			c.t.Fatalf("the agent of %s has exited: %v", m.name, m.agent.err)
		default:
		}
		node, err := c.admin.CoreV1().Nodes().Get(ctx, m.name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		ready := condition(node, v1.NodeReady)
		return ready.Status == v1.ConditionTrue && len(node.Spec.Taints) == 0, fmt.Errorf("%s: %s, taints %v", ready.Reason, ready.Message, node.Spec.Taints)
	})
}

func condition(node *v1.Node, kind v1.NodeConditionType) v1.NodeCondition {
	for _, c := range node.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return v1.NodeCondition{Reason: "no condition " + string(kind)}
}

// try runs a binary and returns its output.
func (c *cluster) try(stdin, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.t.Context()), commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+c.Kubeconfig(), "HOME="+filepath.Dir(c.audit))
	cmd.Stdin = strings.NewReader(stdin)
	cmd.WaitDelay = 10 * time.Second
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Run()
	return out.String(), err
}

// kubectl runs kubectl, which must succeed.
func (c *cluster) kubectl(args ...string) string {
	c.t.Helper()
	return c.kubectlIn("", args...)
}

func (c *cluster) kubectlIn(stdin string, args ...string) string {
	c.t.Helper()
	out, err := c.try(stdin, kubectlBin, args...)
	if err != nil {
		c.t.Fatalf("kubectl %s: %v: %s", strings.Join(args, " "), err, out)
	}
	return out
}

// apply creates objects from YAML.
func (c *cluster) apply(text string) {
	c.t.Helper()
	c.kubectlIn(text, "apply", "-f", "-")
}

// eventually waits until the output of a kubectl command satisfies ok.
func (c *cluster) eventually(what string, ok func(out string) bool, args ...string) string {
	c.t.Helper()
	var out string
	c.Eventually(what, func(context.Context) (_ bool, err error) {
		out, err = c.try("", kubectlBin, args...)
		if err != nil {
			return false, fmt.Errorf("%w: %s", err, out)
		}
		return ok(out), fmt.Errorf("kubectl %s says %q", strings.Join(args, " "), out)
	})
	return out
}

// prints returns a condition for eventually.
func prints(want string) func(string) bool {
	return func(out string) bool { return strings.TrimSpace(out) == want }
}

// pods returns the ready pods with an app label, except those being deleted.
func (c *cluster) pods(ctx context.Context, app string) ([]v1.Pod, error) {
	list, err := c.admin.CoreV1().Pods(metav1.NamespaceDefault).List(ctx, metav1.ListOptions{LabelSelector: "app=" + app})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(list.Items, func(p v1.Pod) bool {
		return p.DeletionTimestamp != nil || !slices.ContainsFunc(p.Status.Conditions, func(c v1.PodCondition) bool {
			return c.Type == v1.PodReady && c.Status == v1.ConditionTrue
		})
	}), nil
}

// awaitPods waits until n pods with an app label are ready and all satisfy ok, which may be nil.
func (c *cluster) awaitPods(app string, n int, ok func(v1.Pod) bool) []v1.Pod {
	c.t.Helper()
	var pods []v1.Pod
	c.Eventually(fmt.Sprintf("%d pods of %s are ready", n, app), func(ctx context.Context) (_ bool, err error) {
		pods, err = c.pods(ctx, app)
		var seen []string
		for _, p := range pods {
			seen = append(seen, p.Name+" on "+p.Spec.NodeName)
		}
		bad := ok != nil && slices.ContainsFunc(pods, func(p v1.Pod) bool { return !ok(p) })
		return err == nil && len(pods) == n && !bad, errors.Join(err, fmt.Errorf("there are %q", seen))
	})
	return pods
}

// refused returns the forbidden requests of nodes. The authorizer and admission may learn of a
// pod's binding after its node does, so a request that succeeded on retry does not count.
func (c *cluster) refused() []string {
	c.t.Helper()
	data, err := os.ReadFile(c.audit)
	if err != nil {
		c.t.Fatal(err)
	}
	data = data[:bytes.LastIndexByte(data, '\n')+1] // skip a partially written line
	bad := map[string]string{}
	asked := 0
	for line := range bytes.Lines(data) {
		var e auditv1.Event
		if err := json.Unmarshal(line, &e); err != nil {
			c.t.Fatalf("audit log: %v", err)
		}
		if e.ResponseStatus == nil {
			continue
		}
		asked++
		path, _, _ := strings.Cut(e.RequestURI, "?")
		key := e.User.Username + " " + path
		switch {
		case e.ResponseStatus.Code == http.StatusUnauthorized || e.ResponseStatus.Code == http.StatusForbidden:
			bad[key] = fmt.Sprintf("%s %s of %s: %s", e.Verb, e.RequestURI, e.User.Username, e.ResponseStatus.Message)
		case e.ResponseStatus.Code < http.StatusMultipleChoices:
			delete(bad, key)
			// A list by name retries an earlier get. So does a watch, which streams the list.
			isList := e.Verb == "list" || e.Verb == "watch"
			if isList && e.ObjectRef != nil {
				delete(bad, key+"/"+e.ObjectRef.Name)
			}
		}
	}
	if asked == 0 {
		c.t.Error("the audit log has no request of a node")
	}
	return slices.Sorted(maps.Values(bad))
}
