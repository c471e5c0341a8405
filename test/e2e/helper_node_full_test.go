//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/test/harness/leaks"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// upWith starts the node with the given kubelet settings.
func (n *node) upWith(settings string) {
	n.t.Helper()
	n.holdfast("up", "--detach", "--config", n.settingsFile(settings), "--node-name", n.name, "--api-port", "0", "--kubelet-port", "0")
}

// configure applies kubelet settings to every later start of the node.
func (n *node) configure(settings string) {
	n.t.Helper()
	n.flags = append(n.flags, "--config", n.settingsFile(settings))
}

// settingsFile writes a kubelet configuration file.
func (n *node) settingsFile(settings string) (path string) {
	n.t.Helper()
	path = filepath.Join(n.t.TempDir(), "node.yaml")
	text := "apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\nkubelet:\n" + settings
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		n.t.Fatal(err)
	}
	return path
}

// configureDisks sets the section "disks" for the node's next start.
func (n *node) configureDisks(section string) {
	n.t.Helper()
	config := filepath.Join(n.t.TempDir(), "node.yaml")
	if err := os.WriteFile(config, fmt.Appendf(nil, "{apiVersion: holdfast.dev/v1alpha1, kind: NodeConfiguration, disks: {%s}}", section), 0o600); err != nil {
		n.t.Fatal(err)
	}
	n.flags = []string{"--config", config}
}

// upAfter is like up, in a shell that first runs prelude, and in the namespaces that unshare(1)
// creates for the given flag.
func (n *node) upAfter(unshare, prelude string, flags ...string) (string, error) {
	n.t.Helper()
	argv := []string{unshare, "sh", "-ec", prelude + `; exec "$@"`, "sh", holdfastBin, "up", "--detach", "--root-dir", n.root}
	return n.run("", "unshare", append(argv, flags...)...)
}

// startAsPrinted runs the start command in the output of a restore.
func (n *node) startAsPrinted(restored string) {
	n.t.Helper()
	_, command, found := strings.Cut(restored, "Start it with: ")
	if !found {
		n.t.Fatalf("no start command in:\n%s", restored)
	}
	n.mustShell(command)
	in := n.openInstance()
	n.instances[in.ID] = in
}

// stopAgent stops the node's process; its pods keep running.
func (n *node) stopAgent() {
	n.t.Helper()
	pid := n.report().PID
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		n.t.Fatal(err)
	}
	n.eventually("the process exits", func() error {
		if alive(pid) {
			return errors.New("the process is still running")
		}
		return nil
	})
}

// api returns the API's address from the administrator's kubeconfig.
func (n *node) api() string {
	n.t.Helper()
	cfg, err := clientcmd.LoadFromFile(filepath.Join(n.root, "admin.kubeconfig"))
	if err != nil {
		n.t.Fatal(err)
	}
	return cfg.Clusters[cfg.Contexts[cfg.CurrentContext].Cluster].Server
}

// condition waits until the node has a condition.
func (n *node) condition(kind v1.NodeConditionType, want v1.ConditionStatus) {
	n.t.Helper()
	n.eventually(fmt.Sprintf("%s is %s", kind, want), func() error {
		got := n.kubectl("get", "node", n.name, "-o", fmt.Sprintf(`jsonpath={.status.conditions[?(@.type==%q)].status}`, kind))
		if got != string(want) {
			return fmt.Errorf("it is %q", got)
		}
		return nil
	})
}

// awaitMinutes is like eventually, for a condition that takes up to ten minutes. It polls rarely.
func (n *node) awaitMinutes(what string, done func() bool) {
	n.t.Helper()
	const timeout = 10*time.Minute + waitTimeout
	for deadline := time.Now().Add(timeout); !done(); time.Sleep(5 * time.Second) {
		if time.Now().After(deadline) {
			n.t.Fatalf("%s: not within %v", what, timeout)
		}
	}
}

// wantNoMounts wants that nothing is mounted below the root directory.
func (n *node) wantNoMounts() {
	n.t.Helper()
	mounts, err := mounttable.Read(nil)
	testkit.Must(n.t, err)
	for _, m := range mounts {
		if strings.HasPrefix(m.Mountpoint, n.root+"/") {
			n.t.Fatalf("%s is still mounted", m.Mountpoint)
		}
	}
}

// linkRuntime gives the node a private directory of runtime binaries that the test may break.
func (n *node) linkRuntime() (dir string) {
	n.t.Helper()
	dir = n.t.TempDir()
	from := testenv.RuntimeDir(n.t)
	if err := os.Mkdir(filepath.Join(dir, "cni"), 0o755); err != nil {
		n.t.Fatal(err)
	}
	for _, path := range append(glob(n.t, from+"/*"), glob(n.t, from+"/cni/*")...) {
		name, err := filepath.Rel(from, path)
		if err != nil {
			n.t.Fatal(err)
		}
		if name != "cni" {
			if err := os.Symlink(mustAbs(path), filepath.Join(dir, name)); err != nil {
				n.t.Fatal(err)
			}
		}
	}
	n.env = append(n.env, "HOLDFAST_RUNTIME_DIR="+dir)
	return dir
}

// containerd returns the process ID of the node's private containerd.
func (n *node) containerd() int {
	n.t.Helper()
	var pids []int
	n.eventually("exactly one containerd runs", func() error { // a forked child looks like containerd until it calls exec
		if pids = pidsOf(n.t, filepath.Join(n.root, "containerd", "config.toml")); len(pids) != 1 {
			return fmt.Errorf("processes %v", pids)
		}
		return nil
	})
	return pids[0]
}

// shim returns the PID of the shim of a static pod that has one sandbox.
func (n *node) shim(pod string) int {
	n.t.Helper()
	out := n.ctr("containers", "list", "-q", `labels."io.kubernetes.pod.name"==`+pod+"-"+n.name+`,labels."io.cri-containerd.kind"==sandbox`)
	pid := leaks.Shim(n.openInstance(), regexp.MustCompile(`[0-9a-f]{64}`).FindString(out)) // ctr also prints warnings
	if pid == 0 {
		n.t.Fatalf("pod %s has no shim: %s", pod, out)
	}
	return pid
}

// releasedBinary returns the binary of the last release. TestFrozenReleases covers the earlier ones.
func releasedBinary(t *testing.T) string {
	t.Helper()
	binary := mustAbs(filepath.Join(binDir, "tools", lastRelease, "holdfast"))
	if _, err := os.Stat(binary); err != nil {
		t.Fatalf(`%v (run "make bin/tools/%s")`, err, lastRelease)
	}
	return binary
}
