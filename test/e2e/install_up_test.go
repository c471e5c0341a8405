//go:build full

package e2e

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"
)

// takenPort returns a port of the loopback address that is in use until the test ends.
func takenPort(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
}

func TestRestart(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	config := n.settingsFile("  podPidsLimit: 500\n")
	n.flags = []string{"--config", config}
	n.up()
	n.write("web.yaml", demoPod("web", "serve", "    volumeMounts: [{name: v, mountPath: /v}]\n  volumes: [{name: v, emptyDir: {}}]\n"))
	before := containers(n.running("web-edge-1"))
	replaced := func(old int, pidsLimit string) {
		n.t.Helper()
		if r := n.report(); !r.Ready || r.PID == old {
			n.t.Fatalf("got process %d, ready %v; want a successor of %d", r.PID, r.Ready, old)
		}
		n.wantOutput(n.kubectl("get", "--raw", "/api/v1/nodes/edge-1/proxy/configz"), `"podPidsLimit":`+pidsLimit)
		if got := containers(n.running("web-edge-1")); got != before {
			n.t.Errorf("got containers %s, want %s", got, before)
		}
	}
	edit := func(old, replacement string) {
		n.t.Helper()
		if err := os.WriteFile(config, []byte(strings.Replace(read(n.t, config), old, replacement, 1)), 0o600); err != nil {
			n.t.Fatal(err)
		}
	}

	n.subtest("up replaces a dying agent, with its flags", func(t *testing.T) {
		for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
			old := n.report().PID
			if err := syscall.Kill(old, signal); err != nil {
				t.Fatal(err)
			}
			n.holdfast("up", "--detach")
			replaced(old, "500")
		}
	})
	n.subtest("up warns unless the running agent has its settings", func(*testing.T) {
		n.wantOutput(n.up(), "already running")
		edit("500", "600")
		n.wantOutput(n.exits(0, "up", "--detach"), "section kubelet", "were not applied", "holdfast restart")
	})
	n.subtest("restart reads the file again", func(*testing.T) {
		old := n.report().PID
		n.wantOutput(n.holdfast("restart"), "a setting has changed")
		replaced(old, "600")
	})
	n.subtest("invalid settings leave the agent running", func(t *testing.T) {
		old := n.report().PID
		edit("600", "many")
		n.wantOutput(n.exits(1, "restart"), "podPidsLimit")
		n.wantOutput(n.exits(1, "restart", "--node-name", "other"), `is named "edge-1"`)
		if got := n.report().PID; got != old {
			t.Errorf("got process %d, want %d", got, old)
		}
	})
	n.subtest("settings that conflict with the host leave the agent running", func(t *testing.T) {
		old := n.report().PID
		edit("many", "600")
		n.wantOutput(n.exits(1, "restart", "--api-port", takenPort(t)), "was not restarted", "address already in use", "--api-port")
		n.wantOutput(n.exits(1, "restart", "--pod-cidr", "10.213.0.0/24"), "was not restarted", "holdfast down")
		n.wantOutput(n.exits(1, "restart", "--container-runtime-endpoint", "unix://"+n.root+"/none.sock"), "was not restarted", "old runtime")
		n.wantOutput(n.exits(1, append([]string{"restart"}, configFlags(t, "serviceCIDR: 10.214.0.0/24")...)...), "was not restarted", "serviceCIDR")
		if got := n.report().PID; got != old {
			t.Errorf("got process %d, want %d", got, old)
		}
	})
	n.subtest("the previous settings return after a start that fails", func(t *testing.T) {
		old, invalid := n.report().PID, "700\n  healthzPort: "+takenPort(t)
		edit("600", invalid)
		n.wantOutput(n.exits(1, "restart"), "address already in use", "runs with its previous settings")
		replaced(old, "600")
		edit(invalid, "800")
		n.holdfast("restart") // still with the flags of the first start
		replaced(old, "800")
	})
	n.subtest("an omitted flag is reported", func(*testing.T) {
		old := n.report().PID
		n.holdfast("restart", "--api-port", "0", "--kubelet-port", "0")
		replaced(old, "-1")
		n.waitForStatus("the last start had --config=" + config)
	})
	n.subtest("a pod", func(*testing.T) {
		n.kubectl("exec", "web-edge-1", "--", "/demo", "write", "/v/note", "retained")
		n.holdfast("restart", "web")
		n.eventually("the pod has a new container", func() error {
			if got := containers(n.running("web-edge-1")); got == before || !strings.HasSuffix(got, " 1\n") {
				return errors.New(got)
			}
			return nil
		})
		n.wantOutput(n.kubectl("exec", "web-edge-1", "--", "/demo", "cat", "/v/note"), "retained")
		n.wantOutput(n.exits(1, "restart", "absent"), "no such application, workload or pod")
		n.write("once.yaml", demoPod("once", "serve", "  restartPolicy: Never\n"))
		n.running("once-edge-1")
		n.wantOutput(n.exits(1, "restart", "once"), "spec.restartPolicy is Never")
	})
	n.subtest("without root", func(t *testing.T) {
		// The user must be able to reach the binary and the root directory.
		if err := os.Chmod(n.root, 0o755); err != nil {
			t.Fatal(err)
		}
		const asNobody = `exec setpriv --reuid 65534 --regid 65534 --clear-groups /proc/self/fd/3 "$@" 3<"$0"`
		for _, command := range []string{"kubectl get pods", "top nodes", "status"} {
			out, _ := n.run("", "sh", append([]string{"-c", asNobody, holdfastBin, "--root-dir", n.root}, strings.Fields(command)...)...)
			if !strings.Contains(out, "use sudo") || strings.Contains(out, "not running") {
				t.Errorf("%s: got %s", command, out)
			}
		}
	})
}

// The node is started from a shell with a strict umask, ignored signals and a dead proxy, and
// later under another host name.
func TestCallersEnvironment(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	dead := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(dead.Close)
	up := func(hostname string) {
		t.Helper()
		prelude := "hostname " + hostname + "; umask 077; trap '' HUP TSTP TTOU; unset NO_PROXY no_proxy; export HTTPS_PROXY=" + dead.URL + " HTTP_PROXY=" + dead.URL
		if out, err := n.upAfter("--uts", prelude, "--api-port", "0", "--kubelet-port", "0"); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	up("edge-1")
	n.write("web.yaml", demoPod("web", "serve", "    securityContext: {runAsUser: 1000, runAsGroup: 1000}\n"))
	n.running("web-edge-1")
	n.kubectl("exec", "web-edge-1", "--", "/demo", "cat", "/etc/hosts")
	n.kubectl("exec", "web-edge-1", "--", "/demo", "cat", "/etc/resolv.conf")
	n.wantOutput(n.kubectl("exec", "web-edge-1", "--", "/demo", "cat", "/proc/1/status"), "Umask:\t0022", "SigIgn:\t0000000000000000")
	n.kubectl("logs", "web-edge-1")
	n.kubectl("get", "--raw", "/api/v1/namespaces/default/pods/web-edge-1:8080/proxy/healthz")

	n.holdfast("down")
	up("renamed")
	n.running("web-edge-1")
	if got := n.kubectl("get", "nodes", "-o", "name"); got != "node/edge-1\n" {
		t.Errorf("got the nodes %q", got)
	}
}

func TestStartWithoutRegistry(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	handler := registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)))
	for _, req := range pushes(t, "app", "latest", demoArchive(t, "example.com/app:latest")) {
		handler.ServeHTTP(httptest.NewRecorder(), req)
	}
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	image := server.Listener.Addr().String() + "/app:latest"
	n.write("web.yaml", fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {terminationGracePeriodSeconds: 1,
  initContainers: [{name: a, image: %[1]q, args: [echo]}, {name: b, image: %[1]q, args: [echo]}],
  containers: [{name: main, image: %[1]q, args: [serve]}]}}`, image))
	before := containers(n.running("web-edge-1"))
	n.holdfast("down")
	server.Close()
	n.up()
	n.eventually("the pod runs again, with an event", func() error {
		if containers(n.running("web-edge-1")) == before {
			return errors.New("the status is that of the last start")
		}
		return containsAll(n.kubectl("get", "events"), "UsingLocalImage")
	})

	n.kubectl("create", "deployment", "new", "--image", image)
	n.kubectl("rollout", "status", "deployment/new")

	archive := filepath.Join(t.TempDir(), "job.tar")
	job := server.Listener.Addr().String() + "/job:latest"
	if err := os.WriteFile(archive, demoArchive(t, job), 0o600); err != nil {
		t.Fatal(err)
	}
	pod := fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: job}, spec: {restartPolicy: Never, containers: [{name: main, image: %q, args: [echo, imported]}]}}`, job)
	if out, err := n.run(pod, holdfastBin, "run", "--root-dir", n.root, "--image-archive", archive, "-f", "-"); err != nil {
		t.Errorf("run: %v\n%s", err, out)
	}
}

// Hiding the cgroup filesystems has the effect of a kernel without the controllers.
func TestUpRejectsUnfitHost(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	out, err := n.upAfter("--mount", "umount --recursive --lazy /sys/fs/cgroup")
	if err == nil {
		t.Fatal("the node started")
	}
	n.wantOutput(out, "this host cannot run containers", "cgroups: ", "do: ")
	if left, _ := os.ReadDir(n.root); len(left) > 0 {
		t.Errorf("it left %v", left)
	}
}

// A root directory may be a symlink, and have unusual characters.
func TestUnusualRootDir(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	target, link := filepath.Join(dir, "a größer=#%d"), filepath.Join(dir, "link")
	if err := errors.Join(os.Mkdir(target, 0o755), os.Symlink(target, link)); err != nil {
		t.Fatal(err)
	}
	n := newNodeIn(t, link)
	n.up()
	n.write("web.yaml", demoPod("web", "serve", `    volumeMounts: [{name: c, mountPath: /c}, {name: m, mountPath: /m, subPath: sub}]
  volumes: [{name: c, persistentVolumeClaim: {claimName: c}}, {name: m, emptyDir: {medium: Memory}}]
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: c}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Mi}}}}
`))
	before := containers(n.running("web-edge-1"))
	n.kubectl("exec", "web-edge-1", "--", "/demo", "write", "/m/note", "retained")
	mounts := strings.Count(read(t, "/proc/self/mounts"), dir)

	n.root = target // both paths name the same node
	n.holdfast("restart")
	if got := containers(n.running("web-edge-1")); got != before {
		t.Errorf("got containers %s, want %s", got, before)
	}
	n.wantOutput(n.kubectl("exec", "web-edge-1", "--", "/demo", "cat", "/m/note"), "retained")
	if got := strings.Count(read(t, "/proc/self/mounts"), dir); got != mounts {
		t.Errorf("got %d mounts, want %d", got, mounts)
	}
	n.remove("web.yaml")
	n.eventually("the pod's directory is removed", func() error {
		if left, _ := os.ReadDir(filepath.Join(target, "kubelet", "pods")); len(left) > 0 {
			return fmt.Errorf("%v remains", left)
		}
		return nil
	})
}
