//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/browser"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// markup would add an element with the class "injected", were it not treated as text.
const markup = `<img class=injected src=x onerror=alert(1)>`

// TestDashboard changes a node while Chromium shows it. No step reloads the page that it opened.
func TestDashboard(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4", "chromium")
	device, discovery, config := testenv.LoopDevice(t, 32<<20), t.TempDir(), filepath.Join(t.TempDir(), "node.yaml")
	if err := os.WriteFile(config, fmt.Appendf(nil, `apiVersion: holdfast.dev/v1alpha1
kind: NodeConfiguration
kubelet: {volumeStatsAggPeriod: 1s}
disks: {storageClassMap: {ssd: {hostDir: %s}}}
`, discovery), 0o600); err != nil {
		t.Fatal(err)
	}
	n := newNode(t)
	n.flags = []string{"--config", config}
	n.up()
	dashboard := browser.StartDashboard(t, holdfastBin, "--root-dir", n.root, "dashboard")
	tab := browser.Start(t)
	open := func(path string) {
		n.t.Helper()
		tab.Open(n.t, dashboard.URL+path)
		tab.Shows(n.t, "Live")
	}
	// inspect checks the page at the widths of a phone and a desktop, and takes screenshots.
	inspect := func(name string) {
		t := n.t
		t.Helper()
		if browser.Eval[bool](t, tab, `document.querySelector(".injected") !== null`) || strings.Contains(tab.Text(t), "hunter2") {
			t.Errorf("%s has foreign markup or a Secret's value: %s", name, tab.Text(t))
		}
		inspectPage(t, tab, name)
	}

	n.subtest("a workload appears, with its usage", func(t *testing.T) {
		open("")
		tab.Shows(t, "No workloads", "No Services")
		example, err := os.ReadFile("../../examples/hello.yaml")
		if err != nil {
			t.Fatal(err)
		}
		n.write("hello.yaml", strings.Replace(string(example), "LoadBalancer", "ClusterIP", 1))
		tab.Shows(t, "hello Good 1/1", "Workloads and Services")
		inspect("applications")
		tab.Shows(t, ":8000")
		tab.Emulate(t, browser.Phone, false)
		if text := tab.Text(t); !strings.Contains(text, "hello Good 1/1") || strings.Contains(text, ":8000") {
			t.Errorf("a phone must show the ready pods, and no cluster IP: %s", text)
		}
		tab.Emulate(t, browser.Desktop, false)

		open("?q=hel")
		tab.Shows(t, "hello Good 1/1")
		tab.Press(t, "/\bx")
		tab.Shows(t, "No application matches")
		tab.Press(t, "\b") // The filter has kept its focus.
		tab.Shows(t, "hello Good 1/1")
		inspect("filter")
		browser.Eval[bool](t, tab, `document.getElementById("objects").open = true`)
		tab.Shows(t, "Nothing is wrong", "Deployment in default 1/1", "MiB Ready", ":8000", "eviction at", "mean")
	})

	n.subtest("a broken manifest", func(t *testing.T) {
		open("sources")
		n.write(markup+".yaml", demoPod("typo", "serve", "    imag: "+markup+"\n"))
		n.write("secret.yaml", "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\ndata: {password: hunter2!}\n")
		tab.Shows(t, "hello.yaml Applied", markup+".yaml 1 error", "12 imag: "+markup, `did you mean "image"?`, "Line 4 is not shown")
		inspect("sources")
		n.remove("secret.yaml")
	})

	n.subtest("a crashing pod, its history and its log", func(t *testing.T) {
		open("pods")
		n.write("crash.yaml", demoPod("crash", `cat, "/`+markup+`"`, "    resources: {requests: {cpu: 10m}, limits: {memory: 64Mi}}\n"))
		tab.Shows(t, "crash-edge-1", "CrashLoopBackOff", "crash.yaml:1", "hello.yaml:5")
		inspect("pods")
		tab.Press(t, "/\bcrash") // chromedp types the shortcut's character although the page prevents that
		tab.Shows(t, "Pods 1 of 2")
		if got := browser.Eval[string](t, tab, `location.search + " " + document.activeElement.value`); got != "?q=crash crash" {
			t.Errorf("URL and focused field after filtering: %q", got)
		}
		open("pods/default/crash-edge-1")
		tab.Shows(t, "exited with code 1", "holdfast --root-dir "+n.root+" logs pod/crash-edge-1", "exit code 1,", "Pulled", "BackOff", "demo: open /"+markup)
		inspect("pod")
	})

	link := filepath.Join(discovery, "ssd1")
	n.subtest("a disk is wiped, claimed and filled", func(t *testing.T) {
		open("storage")
		disktest.Mkfs(t, "ext4", device)
		disktest.Link(t, device, link)
		tab.Shows(t, link, "has data")
		n.wipe(n.disk(link, lifecycle.StateHeld).Name, "yes", true, "is wiped")
		tab.Shows(t, "offered", "Wiped", "verified", "Available")
		n.write("db.yaml", claimAndPod("db", "16Mi", "storageClassName: ssd"))
		n.running("db-edge-1")
		_, _ = n.tryKubectl("", "exec", "db-edge-1", "--", "/demo", "burn", "disk", "/data/all", "64Mi") // fails once it is full
		tab.Shows(t, "bound", "db Bound", "db-edge-1 Running", "method: filesystem")
		testkit.Eventually(t, "the bar shows a full volume", func() error {
			if !browser.Eval[bool](t, tab, `document.querySelector(".bar.bad") !== null`) {
				return errors.New(tab.Text(t))
			}
			return nil
		})
		inspect("storage")
		open("")
		tab.Shows(t, "Claim default/db", "full: ", "Pod default/crash-edge-1", "imag: "+markup)
		inspect("overview")
	})

	n.subtest("RBAC decides what is shown", func(t *testing.T) {
		kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
		n.holdfast("kubeconfig", "--user", "viewer", "--namespace", "default", "--server", "127.0.0.1", "--file", kubeconfig)
		limited := browser.StartDashboard(t, holdfastBin, "dashboard", "--kubeconfig", kubeconfig, "--namespace", "default")
		tab.Open(t, limited.URL)
		tab.Shows(t, "not authorized to read nodes", "Pod default/crash-edge-1", "Claim default/db")
		if strings.Contains(tab.Text(t), "imag:") {
			t.Error("a viewer sees a manifest")
		}
	})

	n.subtest("an outage is shown, and the page recovers", func(t *testing.T) {
		open("pods")
		kill(t, n.report().PID)
		tab.Shows(t, "The API does not respond", "Out of date", "db-edge-1")
		n.up()
		n.write("late.yaml", demoPod("late", "serve", ""))
		tab.Shows(t, "Live", "late-edge-1")
		if err := dashboard.Process().Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		tab.Shows(t, "Disconnected", "Out of date")
	})
}
