package kubeadm

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// Start is New for a test, which it skips if the host lacks a requirement. It sets config.Dir and
// config.Checkout. When the test ends it closes the cluster, after logging its state if the test
// failed.
func Start(t testing.TB, config Config) *Cluster {
	t.Helper()
	testenv.Need(t, "root", systemdhost.Systemd, busybox, "iptables")
	config.Checkout = filepath.Join(testenv.RuntimeDir(t), "..", "..")
	for _, tool := range []string{"controlplane", "coredns", "kube-proxy", "kubeadm", "kubectl"} {
		testenv.Need(t, config.bin("tools", tool))
	}
	config.Dir = t.TempDir()
	c, err := New(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), time.Minute)
		defer cancel()
		if t.Failed() {
			c.logState(ctx, t)
		}
		if err := c.Close(ctx); err != nil {
			t.Error(err)
		}
	})
	return c
}

func (c *Cluster) logState(ctx context.Context, t testing.TB) {
	t.Helper()
	for _, n := range c.nodes {
		t.Logf("node %s:\n%s", n.Name, n.host.Logs())
	}
	if c.first != nil {
		out, err := c.Kubectl(ctx, "get", "nodes,pods,pv,events", "--all-namespaces", "--output=wide")
		t.Logf("the cluster (%v):\n%s", err, out)
	}
}
