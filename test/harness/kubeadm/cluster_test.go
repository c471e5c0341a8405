//go:build full

package kubeadm

import (
	"os"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestCluster sets up a cluster of two nodes, and uses each of its add-ons.
func TestCluster(t *testing.T) {
	ctx, c := t.Context(), Start(t, Config{})
	first, err := c.AddNode(ctx, "first")
	testkit.Must(t, err)
	testkit.Must(t, c.Init(ctx, first))
	testkit.Must(t, c.InstallAddons(ctx))
	second, err := c.AddNode(ctx, "second")
	testkit.Must(t, err)
	testkit.Must(t, c.Join(ctx, second))

	_, err = second.Shell(ctx, "mkdir -p /mnt/disks/one; mount -t tmpfs -o size=16m disk /mnt/disks/one")
	testkit.Must(t, err)
	await(t, c, "apply", "--filename=testdata/server.yaml", "--filename=testdata/client.yaml")
	await(t, c, "wait", "--for=condition=Ready", "pod/server", "pod/client")

	t.Run("a Service is reached by name from the other node", func(t *testing.T) { checkService(t, c, "client") })
	t.Run("kubectl top reports both nodes", func(t *testing.T) {
		for _, object := range [][2]string{{"node", "first"}, {"node", "second"}, {"pod", "server"}, {"pod", "client"}} {
			got := await(t, c, "top", object[0], object[1], "--no-headers")
			if !strings.HasPrefix(got, object[1]) || !strings.Contains(got, "Mi") {
				t.Errorf("kubectl top %s %s = %q, want its usage", object[0], object[1], got)
			}
		}
	})
	t.Run("a claim gets the node's disk", func(t *testing.T) {
		_, err := c.Kubectl(ctx, "exec", "client", "--", "/demo", "write", "/data/file", "stored")
		testkit.Must(t, err)
		if got, err := os.ReadFile(second.Path("/mnt/disks/one/file")); string(got) != "stored\n" {
			t.Errorf("the disk holds %q (%v), want what the pod wrote", got, err)
		}
	})
}

// checkService sends a request from a pod to the server, through CoreDNS and kube-proxy.
func checkService(t *testing.T, c *Cluster, client string) {
	t.Helper()
	if got := await(t, c, "exec", client, "--", "/demo", "get", "http://server/healthz"); got != "ok" {
		t.Errorf("the response is %q, want ok", got)
	}
}

func await(t *testing.T, c *Cluster, args ...string) string {
	t.Helper()
	out, err := c.Await(t.Context(), args...)
	testkit.Must(t, err)
	return out
}
