//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/podman"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// containerApp is a Deployment with a claim behind a LoadBalancer. Its preStop hook writes to the claim,
// and it mounts the container's root as node-exporter does.
const containerApp = `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: notes}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Mi}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: notes}, spec: {type: LoadBalancer, selector: {app: notes}, ports: [{port: 8000, targetPort: 8080}]}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: notes}, spec: {selector: {matchLabels: {app: notes}}, template: {
  metadata: {labels: {app: notes}},
  spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: notes}}, {name: root, hostPath: {path: /}}], containers: [{
    name: main, image: "holdfast.local/demo:latest", args: [serve], lifecycle: {preStop: {exec: {command: [/demo, write, /data/stopped, gracefully]}}},
    volumeMounts: [{name: data, mountPath: /data}, {name: root, mountPath: /host, readOnly: true, mountPropagation: HostToContainer}]}]}}}}
`

// disposableApp stores data in two directories that are on no volume of the container.
const disposableApp = `{apiVersion: v1, kind: PersistentVolume, metadata: {name: disposable}, spec: {accessModes: [ReadWriteOnce], capacity: {storage: 8Mi}, hostPath: {path: /srv/claim, type: DirectoryOrCreate}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: disposable}, spec: {storageClassName: "", volumeName: disposable, accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: disposable}, spec: {volumes: [{name: data, hostPath: {path: /srv/pod, type: DirectoryOrCreate}}], containers: [{
  name: main, image: "holdfast.local/demo:latest", args: [serve], volumeMounts: [{name: data, mountPath: /data}]}]}}
`

func newPodman(t *testing.T, w *isolatedHost) *podman.Engine {
	t.Helper()
	return podman.New(t, filepath.Join(filepath.Dir(holdfastBin), "images", "node.tar"), string(w.host))
}

// TestContainer takes the node's image through the page "In a container".
func TestContainer(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	engine := newPodman(t, w)
	n := &node{t: t} // for its waits
	manifests := t.TempDir()
	writeFile(t, manifests+"/notes.yaml", containerApp)
	t.Cleanup(func() {
		if t.Failed() {
			_, err := engine.Try("", "exec", "node", "sh", "-c", "holdfast status -o wide >&2; exit 1")
			t.Log(err)
		}
	})
	start := func(flags ...string) {
		args := []string{"run", "-d", "--name", "node", "--privileged", "--stop-timeout", "120", "-p", "6443", "-p", "127.0.0.1:8000:8000", "-v", "holdfast:/var/lib/holdfast"}
		engine.Run(append(append(args, flags...), podman.Image)...)
	}
	inside := func(command string, texts ...string) {
		t.Helper()
		n.eventually(command, func() error {
			out, err := engine.Try("", "exec", "node", "sh", "-c", command)
			return errors.Join(err, containsAll(out, texts...))
		})
	}
	serves := func() { n.eventually("the application serves", w.host.serves("127.0.0.1:8000", "hello from")) }
	const containers = "kubectl get pods -o jsonpath={..containerID}"

	start("-v", manifests+":/manifests", "--memory", "1500m", "--cpus", "1.5")
	serves()
	inside("holdfast status", "Nothing is wrong.")
	inside("holdfast doctor --strict -o wide", "an application container, 1500 MiB, 1.5 CPUs")
	inside("kubectl get nodes -o jsonpath='{..capacity.memory} {..capacity.cpu}'", "1500Mi 1500m")
	inside("kubectl top pods", "notes")
	inside("test -f /etc/localtime && TZ=:/etc/localtime date +%Z%z", "UTC+0000")
	inside("nft --version && nft --json list ruleset >/dev/null", "v1.1.")
	engine.Run("healthcheck", "run", "node")

	t.Log("a kubeconfig for the port that the engine has chosen")
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	writeFile(t, kubeconfig, engine.Run("exec", "node", "holdfast", "kubeconfig", "--server", engine.Run("port", "node", "6443")))
	w.host.run(t, kubectlBin+" --kubeconfig "+kubeconfig+" --cache-dir "+t.TempDir()+" get deployment notes")

	t.Log("other containers on the volume of the running node")
	for _, command := range []string{"up", "status", "restart", "down", "backup /tmp/node.tar.zst"} {
		args := []string{"run", "--rm", "--privileged", "-v", "holdfast:/var/lib/holdfast", podman.Image}
		_, err := engine.Try("", append(args, strings.Fields(command)...)...)
		if err == nil || !strings.Contains(err.Error(), "already running in another container") {
			t.Errorf("%s: got %v, want an error that names the other container", command, err)
		}
	}

	t.Log("data that would be erased with the container")
	writeFile(t, manifests+"/disposable.yaml", disposableApp)
	inside("holdfast status", "DataInContainer", "-v DIR/srv/claim:/srv/claim", "-v DIR/srv/pod:/srv/pod")
	inside("holdfast backup /node.tar.zst 2>&1", "erased with this container")
	if err := os.Remove(manifests + "/disposable.yaml"); err != nil {
		t.Fatal(err)
	}
	inside("! kubectl get pods | grep disposable")

	t.Log("a restart and a crash of the agent")
	before := engine.Run("exec", "node", "sh", "-c", containers)
	engine.Run("exec", "node", "holdfast", "restart")
	engine.Run("exec", "node", "sh", "-c", "kill -9 $(cat /var/lib/holdfast/up.lock)")
	inside("holdfast status --ready")
	if got := engine.Run("exec", "node", "sh", "-c", containers); got != before {
		t.Errorf("containers: got %s, want %s", got, before)
	}
	inside("! grep -ls '^State:.Z' /proc/[0-9]*/status")

	t.Log("down and up, as on a host")
	engine.Run("exec", "node", "holdfast", "down")
	engine.Run("exec", "node", "sh", "-c", "rm /var/lib/holdfast/volumes/*/data/stopped")
	engine.Run("exec", "node", "holdfast", "up", "--detach")
	serves()

	t.Log("a graceful stop, and a start of the same container")
	engine.Run("stop", "node")
	if code := engine.Run("inspect", "-f", "{{.State.ExitCode}}", "node"); code != "0" {
		t.Errorf("the container has exited with %s", code)
	}
	engine.Run("start", "node")
	serves()
	inside("kubectl exec deploy/notes -- /demo cat /data/stopped", "gracefully")

	t.Log("a new container on the old volume, after a kill and without its manifests")
	engine.Run("rm", "--force", "--time", "0", "node")
	start("--init")
	serves()
	inside("holdfast status; true", "/manifests")
	inside("kubectl exec deploy/notes -- /demo cat /data/stopped", "gracefully")

	t.Log("a restart and a crash under an entry script that lacks exec")
	engine.Run("rm", "--force", "--time", "0", "node")
	engine.Run("run", "-d", "--name", "node", "--privileged", "-p", "127.0.0.1:8000:8000", "-v", "holdfast:/var/lib/holdfast",
		"--entrypoint", "sh", podman.Image, "-c", "holdfast up; echo ended")
	serves()
	engine.Run("exec", "node", "holdfast", "restart")
	engine.Run("exec", "node", "sh", "-c", "kill -9 $(cat /var/lib/holdfast/up.lock)")
	inside("holdfast status --ready")
	serves()

	t.Log("a second node beside it")
	engine.Run("run", "-d", "--name", "second", "--privileged", "-p", "127.0.0.1:8001:8000", "-v", manifests+":/manifests", podman.Image)
	n.eventually("the second node serves", w.host.serves("127.0.0.1:8001", "hello from"))
	serves()
}

// TestContainerAsAJob runs one pod in the image, and checks the errors of containers that cannot work.
func TestContainerAsAJob(t *testing.T) {
	t.Parallel()
	engine := newPodman(t, newIsolatedHost(t))
	const pod = `{apiVersion: v1, kind: Pod, metadata: {name: test}, spec: {restartPolicy: Never, containers: [{name: c, image: "holdfast.local/demo:latest", args: [exit, "7"]}]}}`
	_, err := engine.Try(pod, "run", "--rm", "-i", "--privileged", podman.Image, "run", "-f", "-")
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 7 {
		t.Errorf("got %v, want the exit code 7", err)
	}
	if count := strings.Count(fmt.Sprint(err), "Error:"); count != 1 {
		t.Errorf("got %d errors, want one: %v", count, err)
	}

	for remedy, args := range map[string][]string{
		"--privileged":            {podman.Image},
		"-v holdfast:":            {"--privileged", podman.Image, "up", "--root-dir", "/srv/node"},
		"would end the container": {"--privileged", podman.Image, "up", "--detach"},
		"raise --memory":          {"--privileged", "--memory", "64m", "--memory-swap", "64m", podman.Image},
		"without --read-only":     {"--privileged", "--read-only", podman.Image, "doctor"},
	} {
		out, err := engine.Try("", append([]string{"run", "--rm"}, args...)...)
		if err == nil || !strings.Contains(out+err.Error(), remedy) {
			t.Errorf("%v: want a failure with %q, got %v\n%s", args, remedy, err, out)
		}
	}
}

// TestUserNamespace runs a node as the root of a user namespace, as in an unprivileged system container.
func TestUserNamespace(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "ip", "iptables")
	root := t.TempDir()
	if err := os.Mkdir(root+"/manifests", 0o755); err != nil {
		t.Fatal(err)
	}
	writeFile(t, root+"/manifests/web.yaml", demoWorkload("Deployment", "web", "", demoImage, "serve", readiness, ""))
	script := fmt.Sprintf(`mount --make-rprivate /; mount -t proc proc /proc; mount -t tmpfs tmpfs /run; ip link set lo up
holdfast() { %q --root-dir %q "$@"; }
trap 'holdfast status; holdfast uninstall --yes' EXIT
holdfast up --detach %s
until holdfast kubectl --cache-dir /run/cache rollout status deployment web; do sleep 1; done
holdfast doctor`, holdfastBin, root, strings.Join(configFlags(t, "standardPaths: false"), " "))

	var out strings.Builder
	cmd := exec.Command("timeout", fmt.Sprint(waitTimeout.Seconds()), "sh", "-ec", script)
	cmd.Stdout = &out
	cmd.Stderr = &out
	ids := []syscall.SysProcIDMap{{Size: 65536}}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC,
		UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true,
	}
	if err := cmd.Run(); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	if err := containsAll(out.String(), "successfully rolled out", "in a user namespace"); err != nil {
		t.Error(err)
	}
}
