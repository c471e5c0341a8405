//go:build full

package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestAccountSeesItsNamespace runs status, wait and history as the account that deploys into one namespace.
func TestAccountSeesItsNamespace(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	files := t.TempDir()
	account := func(user string, flags ...string) string {
		file := filepath.Join(files, user)
		n.holdfast(append([]string{"kubeconfig", "--user", user, "--server", n.report().API, "--file", file}, flags...)...)
		return file
	}
	laptop := &node{t: t, root: filepath.Join(files, "absent")}
	kubeconfig := account("ci", "--role", "edit", "--namespace", "shop")
	ci := " --kubeconfig " + kubeconfig
	deploy := func(docs string) {
		n.t.Helper()
		file := filepath.Join(files, "deploy.yaml")
		testkit.WriteFile(n.t, file, docs)
		if out, err := n.run("", kubectlBin, "--kubeconfig", kubeconfig, "apply", "-f", file); err != nil {
			n.t.Fatalf("%v: %s", err, out)
		}
	}
	crashing := func(name string) string {
		return demoWorkload("Deployment", name, "", demoImage, "cat, /"+name+"-is-absent", "", "")
	}

	n.kubectl("create", "namespace", "payroll")
	n.write("cart.yaml", inNamespace("shop", configMap("cart", "k: v")+claimOf("cart", "1Mi")))
	n.write("both.yaml", inNamespace("shop", configMap("front", "k: v"))+inNamespace("payroll", configMap("payroll-back", "k: v")))
	n.write("payroll.yaml", inNamespace("payroll", crashing("payroll")))

	n.subtest("it waits for its workloads and applications", func(t *testing.T) {
		laptop.t = t
		deploy(server("api", readiness, ""))
		laptop.wantResult("wait api"+ci, 0, "Deployment shop/api is Ready")
		laptop.wantResult("wait"+ci, 0, "both is Good", "cart is Good", "Deployment shop/api is Ready")
		laptop.wantResult("history cart"+ci, 0, "Good")
	})

	n.subtest("another namespace's error is not its own", func(t *testing.T) {
		laptop.t = t
		n.awaitOutput("status", "payroll-is-absent")
		laptop.wantResult("status"+ci, 0, "status of namespace shop", "cart", "api")
		laptop.wantResult("status app/payroll"+ci, 1, "the node has both, cart")
	})

	n.subtest("it sees its failures, with their logs", func(t *testing.T) {
		laptop.t = t
		deploy(demoWorkload("Job", "migrate", "backoffLimit: 0", demoImage, "cat, /schema", "", "restartPolicy: Never"))
		laptop.wantResult("wait job/migrate"+ci, 4, "Job shop/migrate is Failed", "exited with code 1")
		laptop.awaitOutput("status"+ci, "/schema: no such file")

		n.write("both.yaml", inNamespace("shop", configMap("front", "k: v"))+inNamespace("payroll", server("payroll-back", "payroll-typo: 1", "")))
		laptop.wantResult("wait both"+ci, 4, "both is Held", "concerns another namespace")
	})

	n.subtest("nothing of another namespace or the host leaves the node", func(t *testing.T) {
		for _, query := range []string{"", "?request=/report", "?request=/applications/list", "?request=/applications/watch"} {
			out, err := n.run("", kubectlBin, "--kubeconfig", kubeconfig, "get", "--raw", statusapi.PathOf("shop")+query)
			if err != nil || !strings.Contains(out, "cart") || strings.Contains(out, "payroll") || strings.Contains(out, n.root) {
				t.Errorf("%q: got %v: %s", query, err, out)
			}
		}
		for _, path := range []string{statusapi.Path, statusapi.PathOf("payroll")} {
			if out, _ := n.run("", kubectlBin, "--kubeconfig", kubeconfig, "get", "--raw", path); !strings.Contains(out, "Forbidden") {
				t.Errorf("%s: got %s, want a rejection", path, out)
			}
		}
	})

	n.subtest("any role suffices, but logs need their own permission", func(t *testing.T) {
		laptop.t = t
		n.kubectl("create", "clusterrole", "patcher", "--verb=get,patch", "--resource=deployments")
		patcher := " --kubeconfig " + account("patcher", "--role", "patcher", "--namespace", "shop")
		laptop.awaitOutput("status"+patcher, "exited with code 1")
		if out := laptop.wantResult("status -o json"+patcher, 4); strings.Contains(out, "/schema") {
			t.Errorf("an account without access to logs got a line:\n%s", out)
		}
	})
}
