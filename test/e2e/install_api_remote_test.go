//go:build full

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/test/harness/gitserver"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// A remoteHost is a network namespace that a veth pair connects to this host.
type remoteHost struct {
	t     *testing.T
	netns string
	here  string // this host's address on the veth pair
}

// newRemoteHost creates a remoteHost that is removed when the test ends.
func newRemoteHost(t *testing.T) *remoteHost {
	t.Helper()
	testenv.Need(t, "root")
	id := os.Getpid() % 100000
	e := &remoteHost{t: t, netns: fmt.Sprintf("hfe2e-%d", id), here: "198.51.100.1"}
	cable := fmt.Sprintf("hfk%d", id)
	must := func(args ...string) {
		t.Helper()
		if out, err := run(t, "", "ip", args...); err != nil {
			t.Fatalf("ip %s: %v\n%s", strings.Join(args, " "), err, out)
		}
	}
	must("netns", "add", e.netns)
	t.Cleanup(func() { must("netns", "del", e.netns) }) // also removes the veth pair
	must("link", "add", cable, "type", "veth", "peer", "name", "eth0", "netns", e.netns)
	t.Cleanup(func() { _, _ = run(t, "", "ip", "link", "del", cable) }) // may have been removed with the namespace
	must("addr", "add", e.here+"/30", "dev", cable)
	must("link", "set", cable, "up")
	must("-n", e.netns, "addr", "add", "198.51.100.2/30", "dev", "eth0")
	must("-n", e.netns, "link", "set", "eth0", "up")
	must("-n", e.netns, "link", "set", "lo", "up")
	return e
}

// kubectl runs kubectl on the remote host.
func (e *remoteHost) kubectl(kubeconfig string, args ...string) (string, error) {
	args = append([]string{"--net=/run/netns/" + e.netns, kubectlBin, "--kubeconfig", kubeconfig, "--request-timeout", "1m"}, args...)
	return run(e.t, "", "nsenter", args...)
}

// TestRemoteKubectl runs kubectl on another host with a restricted account, until the account is
// revoked.
func TestRemoteKubectl(t *testing.T) {
	t.Parallel()
	other := newRemoteHost(t)
	n := newNode(t)
	up := func(bind ...string) string {
		args := []string{"up", "--detach", "--node-name", n.name, "--api-port", "0", "--kubelet-port", "0", "--api-name", "edge.example.com"}
		return n.holdfast(append(args, bind...)...)
	}
	if err := containsAll(up("--bind-address", other.here), "is reachable from other hosts at "+other.here); err != nil {
		t.Error(err)
	}
	n.kubectl("create", "namespace", "web")
	n.eventually("the default service account exists", func() error {
		_, err := n.tryKubectl("", "get", "serviceaccount", "default", "-n", "web")
		return err
	})
	n.kubectl("run", "p", "-n", "web", "--image=holdfast.local/demo:latest", "--restart=Never")
	files := t.TempDir()
	grant := func(user string, args ...string) string {
		t.Helper()
		file := filepath.Join(files, user)
		out := n.holdfast(append([]string{"kubeconfig", "--user", user, "--file", file}, args...)...)
		if err := containsAll(out, "the token of "+user+" expires on"); err != nil {
			t.Error(err)
		}
		if got, want := strings.Contains(out, "kind: ResourceQuota"), slices.Contains(args, "edit"); got != want {
			t.Errorf("%s: a quota is suggested: got %t, want %t", user, got, want)
		}
		info, err := os.Stat(file)
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("the kubeconfig: %v, %v; want mode 0600", info, err)
		}
		return file
	}
	expect := func(kubeconfig, want string, args ...string) {
		t.Helper()
		n.eventually(strings.Join(args, " "), func() error {
			out, _ := other.kubectl(kubeconfig, args...)
			return containsAll(out, want)
		})
	}

	anna, ci := grant("anna"), grant("ci", "--role", "edit", "--namespace", "web", "--expires", "1h", "--server", "https://"+other.here)
	expect(anna, "p ", "get", "pods", "-A", "--no-headers")
	expect(anna, "Forbidden", "delete", "pod", "p", "-n", "web")
	expect(anna, "Forbidden", "get", "secrets", "-A")
	expect(ci, "p ", "get", "pods", "--no-headers") // in its namespace
	expect(ci, "Forbidden", "get", "pods", "-n", "default")
	expect(ci, `"p" deleted`, "delete", "pod", "p", "--wait=false")
	if err := containsAll(n.holdfast("kubeconfig", "--list"), "anna", "view", "(all)", "ci", "edit", "web"); err != nil {
		t.Error(err)
	}

	// Tokens remain valid across a restart, and the certificate covers every address.
	n.stopAgent()
	up("--bind-address", "0.0.0.0")
	expect(ci, "No resources found", "get", "configmaps", "-l", "no=such")

	n.holdfast("kubeconfig", "--revoke", "anna")
	expect(anna, "You must be logged in to the server", "get", "pods", "-A")
	expect(ci, "No resources found", "get", "configmaps", "-l", "no=such")
	if out := n.holdfast("kubeconfig", "--list"); strings.Contains(out, "anna") {
		t.Errorf("still listed:\n%s", out)
	}

	// Without the flag, the remote host has no access.
	n.stopAgent()
	up()
	expect(ci, "refused", "get", "pods")
}

// TestRemoteCommands runs status, wait and history on another host, which has nothing but a kubeconfig.
func TestRemoteCommands(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	s := gitserver.StartIn(t, string(w.host))
	s.Commit("first", commitFiles{"web.yaml": server("web", readiness, "")})
	// The node would not poll the repository again before the test ends.
	n := w.startNode(t, "bindAddress: ["+hostAddress+"]", strings.Replace(overHTTPS(s, "ref: main"), "2s", "1h", 1))
	files := t.TempDir()
	account := func(user string, flags ...string) string {
		file := filepath.Join(files, user)
		n.holdfast(append([]string{"kubeconfig", "--user", user, "--file", file}, flags...)...)
		return " --kubeconfig " + file
	}
	laptop := &node{t: t, root: filepath.Join(files, "absent"), netns: filepath.Base(string(w.lan))}

	viewer := account("anna")
	for _, command := range []string{"status", "wait --timeout 0", "history web"} {
		laptop.wantResult(command+viewer, 1, `cannot get path "/holdfast/status"`, "api-access.md")
	}
	n.kubectl("create", "clusterrole", "status", "--verb=get", "--non-resource-url=/holdfast/status")
	ci := account("ci", "--role", "status")
	laptop.awaitOutput("status"+ci, "APPLICATION")

	second := s.Commit("second", commitFiles{"web.yaml": server("web", readiness, "hostname: second")})
	laptop.wantResult("wait --commit "+second+ci, 0, "web", "Good")
	for command, code := range map[string]int{"history web -o json": 0, "wait web -o json": 0, "status web -o yaml": 0, "status --ready": 0, "history wbe": 1} {
		n.eventually("both hosts print the same for "+command, func() error {
			if diff := cmp.Diff(laptop.wantResult(command+ci, code), n.wantResult(command, code)); diff != "" {
				return fmt.Errorf("(-remote +local):\n%s", diff)
			}
			return nil
		})
	}

	// Only a user who may read logs gets their lines.
	const logLine = "/absent: no such file"
	crash := s.Commit("crash", commitFiles{"web.yaml": demoWorkload("Deployment", "web", recreate, demoImage, "cat, /absent", readiness, "")})
	shown := laptop.wantResult("wait --commit "+crash+ci, 4, "RolledBack") + laptop.wantResult("status -o json"+ci, 4, "RolledBack")
	shown += n.kubectl("get", "--raw", "/holdfast/status", "--as=system:serviceaccount:"+wellknown.AccountsNamespace+":ci")
	if strings.Contains(shown, logLine) {
		t.Errorf("a user without access to logs got a line:\n%s", shown)
	}
	n.kubectl("label", "clusterrole", "status", "rbac.authorization.k8s.io/aggregate-to-view=true")
	laptop.awaitOutput("status"+viewer, logLine)

	for _, request := range []string{"/store", "/down", "/applications/stop&name=web", "/repository/forget"} {
		if out, err := n.tryKubectl("", "get", "--raw", "/holdfast/status?request="+request); err == nil || !strings.Contains(out, "BadRequest") {
			t.Errorf("%s: got %q, want a rejection", request, out)
		}
	}
	wipe := s.Commit("remove everything", commitFiles{"web.yaml": "# nothing\n"})
	n.kubectl("get", "--raw", "/holdfast/status?request=/repository/fetch&confirm="+wipe)
	laptop.wantResult("wait --commit "+wipe+ci, 4, "is rejected")

	n.holdfast("kubeconfig", "--revoke", "anna")
	laptop.awaitOutput("status"+viewer, "have expired or been revoked")
	n.stopAgent()
	for _, command := range []string{"status", "wait", "history web"} {
		laptop.wantResult(command+ci, 3, "is not running")
	}
}
