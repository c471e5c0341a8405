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
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	auditv1 "k8s.io/apiserver/pkg/apis/audit/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/kubeadm"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	demoImage = runtimehost.DemoImage
	// busyboxImage provides a shell and tools.
	busyboxImage = "example.test/busybox:1"
)

// commandTimeout bounds one command. It is not a performance assertion.
const commandTimeout = 4 * time.Minute

// auditPolicy makes the API server log the requests of nodes, without their bodies.
const auditPolicy = `apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- {level: Metadata, users: ["system:node:n1", "system:node:n2"]}
- {level: None}
`

// A cluster is a node for the control plane, and the nodes n1 and n2 for pods.
type cluster struct {
	*kubeadm.Cluster
	t     testing.TB
	admin kubernetes.Interface
	plane *kubeadm.Node
	nodes []*kubeadm.Node
}

// newCluster starts a cluster whose nodes are ready, until t ends.
func newCluster(t *testing.T) *cluster {
	t.Helper()
	const policyFile = "/etc/kubernetes/pki/audit.yaml"
	c := &cluster{t: t, Cluster: kubeadm.Start(t, kubeadm.Config{
		Images: []ociimage.Image{busybox(t)},
		// Only pods that opt in are evicted from an unreachable node.
		APIServerArgs: map[string]string{"audit-policy-file": policyFile, "audit-log-path": "-", "default-unreachable-toleration-seconds": "3600"},
		// Mark a node unreachable sooner than by default, but not so soon that a slow host looks dead.
		ControllerManagerArgs: map[string]string{"node-monitor-grace-period": "30s", "node-monitor-period": "2s"},
	})}
	c.plane = c.addNode("plane")
	testkit.WriteFile(t, c.plane.Path(policyFile), auditPolicy)
	c.must(c.Init(t.Context(), c.plane))
	c.kubectl("taint", "node", c.plane.Name, "node-role.kubernetes.io/control-plane:NoSchedule")
	c.admin = c.client(c.adminConfig())

	// Cover both kubelet binaries.
	c.nodes = []*kubeadm.Node{c.addNode("n1"), c.addNode("n2")}
	c.shell(c.nodes[0], `sed -i 's|/usr/bin/holdfast-kubelet|/usr/bin/holdfast kubelet|' /etc/units/holdfast-kubelet.service.d/*.conf`)
	c.installPackages(c.nodes[1])
	for _, n := range c.nodes {
		c.shell(n, "systemctl daemon-reload")
		c.must(c.Join(t.Context(), n))
		c.awaitReady(n)
	}
	return c
}

func busybox(t *testing.T) ociimage.Image {
	t.Helper()
	testenv.Need(t, "/bin/busybox")
	program, err := os.ReadFile("/bin/busybox")
	testkit.Must(t, err)
	files := map[string]ociimage.File{"/tmp": {Mode: os.ModeDir | 0o777}}
	for _, name := range []string{"busybox", "sh", "cat", "sleep", "tar", "test", "ls"} {
		files["/bin/"+name] = ociimage.File{Mode: 0o755, Content: program}
	}
	return ociimage.Image{Refs: []string{busyboxImage}, Files: files, Cmd: []string{"/bin/sh"}, Env: []string{"PATH=/bin"}}
}

func (c *cluster) addNode(name string) *kubeadm.Node {
	c.t.Helper()
	n, err := c.AddNode(c.t.Context(), name)
	c.must(err)
	return n
}

func (c *cluster) adminConfig() *rest.Config {
	c.t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", c.Kubeconfig())
	c.must(err)
	return config
}

// client returns a client that connects from inside the cluster's network.
func (c *cluster) client(config *rest.Config) kubernetes.Interface {
	c.t.Helper()
	config.Dial = c.plane.Dial
	config.Proxy = http.ProxyURL(nil)
	client, err := kubernetes.NewForConfig(config)
	c.must(err)
	return client
}

// in returns a copy of c that reports failures to the subtest t.
func (c *cluster) in(t testing.TB) *cluster {
	sub := *c
	sub.t = t
	return &sub
}

func (c *cluster) must(err error) {
	c.t.Helper()
	testkit.Must(c.t, err)
}

// await waits until ok returns true. Its error describes the state for the case of a timeout.
func (c *cluster) await(what string, ok func(context.Context) (bool, error)) {
	c.t.Helper()
	err := testkit.Poll(commandTimeout, func() error {
		if done, err := ok(c.t.Context()); !done {
			return errors.Join(errors.New("timed out"), err)
		}
		return nil
	})
	if err != nil {
		c.t.Fatalf("%s: %v", what, err)
	}
}

// node returns the node with a name.
func (c *cluster) node(name string) *kubeadm.Node {
	c.t.Helper()
	i := slices.IndexFunc(c.nodes, func(n *kubeadm.Node) bool { return n.Name == name })
	if i < 0 {
		c.t.Fatalf("there is no node %q", name)
	}
	return c.nodes[i]
}

// other returns the node that is not n.
func (c *cluster) other(n *kubeadm.Node) *kubeadm.Node {
	if c.nodes[0] == n {
		return c.nodes[1]
	}
	return c.nodes[0]
}

// shell runs a script on a node. It must succeed.
func (c *cluster) shell(n *kubeadm.Node, script string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), commandTimeout)
	defer cancel()
	_, err := n.Shell(ctx, script)
	c.must(err)
}

// awaitReady waits until pods can be scheduled on a node.
func (c *cluster) awaitReady(n *kubeadm.Node) {
	c.t.Helper()
	c.await(n.Name+" is ready", func(ctx context.Context) (bool, error) {
		node, err := c.admin.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{})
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

// command returns a command that runs on the control plane's node, as the administrator.
func (c *cluster) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	return c.plane.Command(ctx, append([]string{"KUBECONFIG=" + c.Kubeconfig(), program}, args...)...)
}

// try runs a command and returns its output.
func (c *cluster) try(stdin, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.t.Context()), commandTimeout)
	defer cancel()
	cmd := c.command(ctx, program, args...)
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
	out, err := c.try(stdin, "kubectl", args...)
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
	c.await(what, func(context.Context) (_ bool, err error) {
		out, err = c.try("", "kubectl", args...)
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
	c.await(fmt.Sprintf("%d pods of %s are ready", n, app), func(ctx context.Context) (_ bool, err error) {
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
	log := c.kubectl("logs", "--namespace=kube-system", "kube-apiserver-"+c.plane.Name)
	bad := map[string]string{}
	asked := 0
	for line := range strings.Lines(log) {
		var e auditv1.Event
		if json.Unmarshal([]byte(line), &e) != nil || e.ResponseStatus == nil { // The server's own messages are in the same log.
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
