//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// ciChart is a server with a claim of kind's class. Its test passes only if the claim has the file "note".
const ciChart = `
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: app}, spec: {storageClassName: standard, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: app}, spec: {selector: {app: app}, ports: [{port: 8080}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      containers:
      - {name: app, image: "registry.example/app:1", readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}, volumeMounts: [{name: data, mountPath: /data}]}
      volumes: [{name: data, persistentVolumeClaim: {claimName: app}}]
---
apiVersion: v1
kind: Pod
metadata: {name: app-test, annotations: {helm.sh/hook: test}}
spec:
  restartPolicy: Never
  containers: [{name: test, image: "registry.example/app:1", args: [cat, /data/note], volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: app}}]
`

// A ciRunner runs jobs as a user who is not root.
type ciRunner struct {
	reader
	tmp string // the jobs' TMPDIR
}

// newCIRunner returns a runner on an isolated host. Its user may not be able to read the checkout, and so has
// copies of the binaries. Scripts stand in for Docker and sudo.
func newCIRunner(t *testing.T) ciRunner {
	testenv.Need(t, "setpriv", "curl")
	n := newIsolatedHost(t).newNode(t) // runs the commands, and is never started
	home := newNode(t).root            // unlike t.TempDir, a directory that another user can own

	writeTree(t, home, map[string]string{
		"ci.sh":                    read(t, "../../examples/ci.sh"),
		"chart/Chart.yaml":         "{apiVersion: v2, name: app, version: 1.0.0}",
		"chart/templates/app.yaml": ciChart,
		"registry.example/app:1":   string(demoArchive(t, "registry.example/app:1")),

		"bin/docker": "#!/bin/sh\n" + `[ "$1" = save ] && cat "$2"`,
		"bin/sudo":   fmt.Sprintf("#!/bin/sh\nexec setpriv --reuid 0 --regid 0 --clear-groups --inh-caps -all env -i 'PATH=%s:%s' \"$@\"", filepath.Dir(holdfastBin), os.Getenv("PATH")),
	})
	n.mustShell(fmt.Sprintf("cd %s; mkdir tmp bin/runtime; cp %q bin; cp %q/{containerd,helm} bin/runtime; chmod +x bin/*; chown -R 65534 .",
		home, holdfastBin, filepath.Dir(ctrBin)))

	r := ciRunner{reader{n, home, strings.NewReplacer()}, home + "/tmp"}
	t.Cleanup(func() {
		if out, code := r.job(r.section("install/ci.md", "If a job is killed")[0]); code != 0 {
			t.Errorf("remove the remaining nodes: exit code %d\n%s", code, out)
		}
	})
	return r
}

// job runs a script as the runner's user, whose only privilege is to change to another user, for sudo.
func (r ciRunner) job(script string) (out string, code int) {
	out, err := r.run("", "setpriv", "--reuid", "65534", "--regid", "65534", "--clear-groups", "--inh-caps", "+setuid,+setgid", "--ambient-caps", "+setuid,+setgid",
		"env", "-i", "-C", r.home, "HOME="+r.home, "TMPDIR="+r.tmp, "PATH="+r.home+"/bin:/usr/bin:/bin", "bash", "-ec", script)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return out, exit.ExitCode()
	}
	if err != nil {
		r.t.Error(err)
	}
	return out, 0
}

// ci runs the example script with tests as its command, and checks its exit code. It may run concurrently.
func (r ciRunner) ci(name, tests string, want int) string {
	// The identities of the nodes let wantNothingLeft look for their bridges, rules and cgroups.
	const saveIdentities = `for root in "$TMPDIR"/holdfast-ci.*; do cp "$root/instance.json" "${root##*/}.json" 2>/dev/null || true; done` + "\n"
	if err := os.WriteFile(filepath.Join(r.home, name+".sh"), []byte(saveIdentities+tests), 0o644); err != nil {
		r.t.Error(err)
	}
	out, code := r.job("bash ci.sh registry.example/app:1 ./chart bash -e " + name + ".sh; exit")
	if code != want {
		r.t.Errorf("job %s: exit code %d, want %d\n%s", name, code, want, out)
	}
	return out
}

// wantNothingLeft fails the test if a job has left a file, or a part of its node.
func (r ciRunner) wantNothingLeft() {
	r.t.Helper()
	if left := r.mustShell("find " + r.tmp + " -mindepth 1"); left != "" {
		r.t.Fatalf("the jobs have left:\n%s", left)
	}
	for _, saved := range glob(r.t, r.home+"/holdfast-ci.*.json") {
		dir := r.t.TempDir()
		writeFile(r.t, filepath.Join(dir, instance.IdentityFile), read(r.t, saved))
		in, err := instance.Open(dir)
		if err != nil {
			r.t.Fatal(err)
		}
		in.Root = filepath.Join(r.tmp, strings.TrimSuffix(filepath.Base(saved), ".json"))
		r.instances[in.ID] = in
	}
	r.isGone()
}

// TestCIPage runs examples/ci.sh and the commands of docs/install/ci.md.
func TestCIPage(t *testing.T) {
	t.Parallel()
	_, shown, _ := strings.Cut(read(t, "../../docs/install/ci.md"), "```bash\n")
	shown, _, _ = strings.Cut(shown, "\n```")
	if shown == "" || !strings.HasSuffix(read(t, "../../examples/ci.sh"), shown) {
		t.Error("docs/install/ci.md does not show the last lines of examples/ci.sh")
	}
	r := newCIRunner(t)
	const writeNote = "holdfast kubectl exec deployment/app -- /demo write /data/note first\n"
	const listImages = `sudo holdfast --root-dir "$HOLDFAST_ROOT_DIR" image ls | grep registry.example/app` + "\n"
	request := r.section("install/ci.md", "Several jobs on one machine")[0]
	writeFile(t, r.home+"/request.sh", request)

	// Two jobs run at once, and each waits for the other. One passes, and the other is cancelled.
	meet := func(own, other string) string {
		await := fmt.Sprintf(`await() { until "$@"; do [ $SECONDS -lt %.0f ]; sleep 1; done; }`, waitTimeout.Seconds())
		return fmt.Sprintf("%s\nawait bash request.sh; touch %s.ready; await test -e %s.ready\n", await, own, other)
	}
	var jobs sync.WaitGroup
	jobs.Go(func() {
		out := r.ci("passes", writeNote+listImages+meet("passes", "cancelled")+"holdfast helm test app", 0)
		r.wantOutput(out, "Loaded registry.example/app:1", "STATUS: deployed", "hello from app-", "Succeeded", "The node is gone.")
	})
	jobs.Go(func() { r.ci("cancelled", meet("cancelled", "passes")+"kill -TERM $PPID", 128+15) })
	jobs.Wait()
	r.wantNothingLeft()
	if len(r.instances) != 2 {
		t.Fatalf("found %d nodes of two jobs", len(r.instances))
	}
	r.mustShell("rm -r " + r.home + "/ci-logs")

	// The next job fails, because it does not see the first job's note. The user can read all of its logs.
	r.ci("fails", "holdfast helm test app || exit 7", 7)
	r.wantNothingLeft()
	for files, want := range map[string]string{
		"status.txt":               "is ready",
		"events.txt":               "Pod/app-test",
		"pods/default_app-*/app/*": "serving on",
		"failed/*":                 "/data/note: no such file",
		"holdfast.log":             "level=",
		"containerd.log":           "containerd",
		"pods/*_app-test_*/test/*": "/data/note: no such file",
	} {
		if out, _ := r.job("cat ci-logs/*/" + files); !strings.Contains(out, want) {
			t.Errorf("%s lacks %q:\n%s", files, want, out)
		}
	}
	if out, code := r.job("find ci-logs -type l -o ! -readable"); out != "" || code != 0 {
		t.Errorf("links or unreadable files among the logs:\n%s", out)
	}

	// A node that cannot start fails the job with its own error. No container can be mounted from a path with a comma.
	out, code := r.job("mkdir a,b; TMPDIR=$PWD/a,b bash ci.sh registry.example/app:1 ./chart true || echo code $?; rmdir a,b")
	if code != 0 {
		t.Errorf("a job without a node has left files:\n%s", out)
	}
	r.wantOutput(out, "choose another with --root-dir", "There is no node in", "code 1")

	// After SIGKILL, the page's commands remove the node.
	r.ci("killed", `rm "$KUBECONFIG"; kill -KILL $PPID`, 128+9)
	out, _ = r.job(r.section("install/ci.md", "If a job is killed")[0])
	r.wantOutput(out, "The node is gone.")
	r.wantNothingLeft()
}

// TestPurge checks what "uninstall --purge" erases in a root directory that is used again, and what it spares.
func TestPurge(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.write("notes.yaml", claimAndPod("notes", "1Mi", ""))
	n.running("notes-edge-1")
	n.kubectl("exec", "notes-edge-1", "--", "/demo", "write", "/data/note", "first")

	// Without the flag the data remains, and without a node the flag does not touch it.
	n.wantOutput(n.holdfast("uninstall", "--yes"), "the next node gives it to claims of the same name")
	n.wantOutput(n.exits(1, "uninstall", "--yes"), "no Holdfast instance here", "--ignore-not-found")
	n.holdfast("uninstall", "--yes", "--ignore-not-found")
	n.wantOutput(n.exits(1, "uninstall", "--yes", "--purge"), "erases nothing", "--ignore-not-found to list")
	n.wantOutput(n.exits(1, "uninstall", "--yes", "--purge", "--ignore-not-found"), "erases nothing", filepath.Join(n.root, "volumes"))
	n.up()
	n.running("notes-edge-1")
	n.wantOutput(n.kubectl("exec", "notes-edge-1", "--", "/demo", "cat", "/data/note"), "first")

	outside := t.TempDir()
	writeTree(t, outside, map[string]string{"file": "outside"})
	writeTree(t, n.root, map[string]string{"notes.txt": "the owner's", "replaced-20270105T000000Z/manifests/old.yaml": ""})
	if err := os.Symlink(outside, filepath.Join(n.root, "manifests", "link")); err != nil {
		t.Fatal(err)
	}
	n.wantOutput(n.exits(1, "uninstall", "--purge"), "ERASES the data of claims", "nothing was removed")
	n.wantOutput(n.holdfast("uninstall", "--yes", "--purge"), "erasing "+filepath.Join(n.root, "volumes"), "Kept: "+filepath.Join(n.root, "notes.txt"))
	if left := glob(t, n.root+"/*"); len(left) != 1 {
		t.Errorf("the root directory has %q, want only notes.txt", left)
	}
	if got := read(t, outside+"/file"); got != "outside" {
		t.Errorf("the file outside has %q", got)
	}
}
