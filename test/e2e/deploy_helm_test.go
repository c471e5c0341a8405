//go:build full

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestHelm takes the chart that "helm create" writes through its whole life. The images
// that the chart names are stand-ins, because the node has no registry.
func TestHelm(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "helm", "busybox")
	n := newIsolatedHost(t).startNode(t)
	home := t.TempDir()
	chart := filepath.Join(home, "shop")
	n.env = append(n.env, "HELM_CACHE_HOME="+home, "HELM_CONFIG_HOME="+home, "HELM_DATA_HOME="+home)
	helm := func(args ...string) string {
		t.Helper()
		out, err := n.run("", "helm", append([]string{"--kubeconfig", filepath.Join(n.root, "admin.kubeconfig")}, args...)...)
		if err != nil {
			t.Fatalf("helm %s: %v\n%s", strings.Join(args, " "), err, out)
		}
		return out
	}
	busybox, err := os.ReadFile("/bin/busybox")
	if err != nil {
		t.Fatal(err)
	}
	n.importImage(ociimage.Image{
		Refs: []string{"docker.io/library/nginx:1", "docker.io/library/nginx:2", "docker.io/library/busybox:1"},
		Files: map[string]ociimage.File{
			"/bin/httpd": {Mode: 0o755, Content: busybox}, "/bin/wget": {Mode: 0o755, Content: busybox}, "/www/index.html": {Mode: 0o644, Content: []byte("shop")},
		},
		Cmd: []string{"httpd", "-f", "-h", "/www"}, Env: []string{"PATH=/bin"},
	})
	deployed := func(want string) {
		t.Helper()
		got := n.kubectl("get", "deployment", "shop", "-o", "jsonpath={.spec.template.spec.containers[0].image} {.status.updatedReplicas}")
		if got != want {
			t.Fatalf("image and replicas: got %q, want %q", got, want)
		}
	}

	helm("create", chart)
	// An image without a tag is always pulled.
	hook := filepath.Join(chart, "templates", "tests", "test-connection.yaml")
	if err := os.WriteFile(hook, []byte(strings.Replace(read(t, hook), "image: busybox", "image: busybox:1", 1)), 0o644); err != nil {
		t.Fatal(err)
	}
	helm("install", "shop", chart, "--set-string", "image.tag=1", "--wait")
	deployed("nginx:1 1")
	if err := containsAll(helm("test", "shop"), "Succeeded"); err != nil {
		t.Error(err)
	}
	helm("upgrade", "shop", chart, "--set-string", "image.tag=2", "--set", "replicaCount=2", "--wait")
	deployed("nginx:2 2")
	helm("rollback", "shop", "1", "--wait")
	deployed("nginx:1 1")
	helm("uninstall", "shop", "--wait")
	n.eventually("the release's objects are gone", func() error {
		return containsAll(n.kubectl("get", "deployments,replicasets,services,serviceaccounts", "-l", "app.kubernetes.io/instance=shop"), "No resources found")
	})
}
