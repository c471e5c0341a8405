//go:build full

package deploy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

func TestMain(m *testing.M) { joined.Main(m) }

const (
	charts = "../../../deploy/charts/"
	bases  = "../../../deploy/kustomize/"
	// upstreamImage is a placeholder for upstream's. No node has it or pulls it.
	upstreamImage = "holdfast.local/upstream:absent"
)

// TestCluster migrates each component as docs/cluster/addon-migration.md describes for plain manifests: from
// upstream's objects with only the image changed, to Holdfast's manifests.
func TestCluster(t *testing.T) {
	testenv.Need(t, "kubectl", "helm", "loop", "mkfs.ext4")
	disks := newDisks(t) // first, so that they outlive the pods
	node := joined.Start(t, joined.Config{ControllerManager: []string{
		"--horizontal-pod-autoscaler-sync-period=2s",
		"--horizontal-pod-autoscaler-cpu-initialization-period=1s",
		"--horizontal-pod-autoscaler-downscale-stabilization=1s",
		"--pvclaimbinder-sync-period=2s",
	}})
	node.RouteAPI()
	for _, name := range []string{provisioner, nodeCleanup, metricsServer} {
		if got := node.Import("../../../bin/images/" + name + ".tar"); !strings.HasPrefix(got, "holdfast.local/") {
			t.Fatalf(`bin/images holds %s, want %s: run "make images"`, got, image(name))
		}
	}
	cache := t.TempDir()
	run := func(t *testing.T, name string, test func(*cluster)) {
		t.Run(name, func(t *testing.T) {
			c := &cluster{Node: node.In(t), t: t, env: []string{"KUBECONFIG=" + node.Kubeconfig(), "KUBECACHEDIR=" + cache}}
			defer c.explainFailure()
			test(c)
		})
	}
	run(t, "the API server accepts every manifest", testAccepted)
	// Two parallel subtests, because the metrics server's mostly waits for samples.
	run(t, "metrics server", func(c *cluster) {
		c.t.Parallel()
		testMetricsServer(c)
	})
	t.Run("storage", func(t *testing.T) {
		t.Parallel()
		run(t, "provisioner", func(c *cluster) { testProvisioner(c, disks) })
		run(t, "node cleanup", testNodeCleanup)
	})
}

// The names of the images.
const (
	provisioner   = "local-volume-provisioner"
	nodeCleanup   = "local-volume-node-cleanup"
	metricsServer = "metrics-server"
)

func image(name string) string { return "holdfast.local/" + name + ":dev" }

// A cluster is the shared one, as one subtest uses it.
type cluster struct {
	*joined.Node
	t   *testing.T
	env []string
}

// step runs a subtest that the next ones build on.
func (c *cluster) step(name string, test func(*cluster)) {
	if !c.t.Run(name, func(t *testing.T) { test(&cluster{Node: c.In(t), t: t, env: c.env}) }) {
		c.t.FailNow()
	}
}

// execute runs a command line, whose words are separated by spaces, with more arguments.
func execute(ctx context.Context, env []string, stdin, line string, more ...string) (string, error) {
	words := append(strings.Fields(line), more...)
	cmd := exec.CommandContext(ctx, words[0], words[1:]...)
	var stderr strings.Builder
	cmd.Env, cmd.Stdin, cmd.Stderr = append(os.Environ(), env...), strings.NewReader(stdin), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", cmd, err, out, &stderr)
	}
	return string(out), err
}

func (c *cluster) run(line string, more ...string) string {
	c.t.Helper()
	return c.pipe("", line, more...)
}

func (c *cluster) pipe(stdin, line string, more ...string) string {
	c.t.Helper()
	out, err := execute(c.t.Context(), c.env, stdin, line, more...)
	testkit.Must(c.t, err)
	return out
}

// prints waits until a command's output matches a pattern.
func (c *cluster) prints(line, pattern string) {
	c.t.Helper()
	c.matches(line, pattern, func(ctx context.Context) (string, error) { return execute(ctx, c.env, "", line) })
}

// serves waits until the API's response for a path matches a pattern. It is much cheaper than
// kubectl.
func (c *cluster) serves(path, pattern string) {
	c.t.Helper()
	c.matches(path, pattern, func(ctx context.Context) (string, error) {
		body, err := c.Admin.Discovery().RESTClient().Get().RequestURI(path).SetHeader("Accept", "application/json, */*").DoRaw(ctx)
		return string(body), err
	})
}

func (c *cluster) matches(what, pattern string, get func(context.Context) (string, error)) {
	c.t.Helper()
	want := regexp.MustCompile(pattern)
	var last error
	c.Eventually(what+" shows "+pattern, func(ctx context.Context) (bool, error) {
		got, err := get(ctx)
		if ctx.Err() == nil {
			last = errors.Join(err, errors.New(got))
		}
		return want.MatchString(got), last
	})
}

func (c *cluster) gone(path string) {
	c.t.Helper()
	c.serves(path, `"reason":"NotFound"`)
}

func (c *cluster) rolledOut(workload string) {
	c.t.Helper()
	c.run("kubectl rollout status --timeout=3m " + workload)
}

func (c *cluster) explainFailure() {
	if !c.t.Failed() {
		return
	}
	c.t.Log(execute(c.t.Context(), c.env, "", "kubectl get --all-namespaces pods,jobs,pv,pvc,hpa,events"))
	logs, _ := filepath.Glob(c.Instance.Path("logs", "pods", "*", "*", "*.log")) // the pattern is valid
	for _, file := range logs {
		text, err := os.ReadFile(file)
		c.t.Logf("%s (%v):\n%s", file, err, text[max(0, len(text)-4<<10):])
	}
}

// testdata returns a file with variables replaced, which come as pairs of name and value.
func testdata(t *testing.T, name string, variables ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", name))
	testkit.Must(t, err)
	return strings.NewReplacer(append(variables, "${IMAGE}", upstreamImage)...).Replace(string(text))
}
