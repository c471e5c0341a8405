package runtimehost

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestUnstarted(t *testing.T) {
	oci := ociRuntime{root: t.TempDir()}
	err := os.CopyFS(oci.root, fstest.MapFS{
		"begun":              {Mode: fs.ModeDir},
		"created/exec.fifo":  {},
		"created/state.json": {},
		"started/state.json": {},
		".cache":             {Mode: fs.ModeDir},
		"lock":               {},
	})
	if err != nil {
		t.Fatal(err)
	}
	got, err := oci.unstarted()
	if want := []string{"begun", "created"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

// A rig is the directory of a script that wraps the bundled runc. Files in it inject faults:
// fail-VERB fails the verb, and hold-VERB performs it but delays the result. Without it, the
// windows that the tests need last about a millisecond.
type rig string

const rigScript = `#!/bin/sh
for word; do
	case $word in create | start | kill | delete) verb=$word ;; esac
done
[ ! -e "${0%%/*}/fail-$verb" ] && %s "$@" || exit
if [ -e "${0%%/*}/hold-$verb" ]; then
	exec >/dev/null 2>&1
	echo "$word" >>"${0%%/*}/hold-$verb"
	while [ -e "${0%%/*}/hold-$verb" ]; do sleep 0.1; done
fi
`

func (r rig) path(name string) string { return filepath.Join(string(r), name) }

// set creates files in the rig until the returned function is called or the test ends.
func (r rig) set(t *testing.T, files ...string) (unset func()) {
	t.Helper()
	for _, name := range files {
		if err := os.WriteFile(r.path(name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	unset = func() {
		for _, name := range files {
			if err := os.RemoveAll(r.path(name)); err != nil {
				t.Error(err)
			}
		}
	}
	t.Cleanup(unset)
	return unset
}

// awaitHeld waits until count containers are created and held.
func (r rig) awaitHeld(t *testing.T, count int) {
	t.Helper()
	testkit.Eventually(t, "runc has created them", func() error {
		ids, err := os.ReadFile(r.path("hold-create"))
		if err == nil && len(strings.Fields(string(ids))) != count {
			return fmt.Errorf("only %q", ids)
		}
		return err
	})
}

// A riggedNode has a pod that runs under a rig, and a reaper that the test drives.
type riggedNode struct {
	node
	rig
	sandbox string
	reaper  startReaper
}

// scan runs one scan of the reaper and checks what it removed.
func (n *riggedNode) scan(t *testing.T, want ...string) {
	t.Helper()
	if got, err := n.reaper.scan(t.Context()); err != nil || !slices.Equal(got, want) {
		t.Fatalf("removed %v, %v; want %v", got, err, want)
	}
}

// reaps checks that the second scan removes a container completely.
func (n *riggedNode) reaps(t *testing.T, id string) {
	t.Helper()
	n.scan(t)
	if len(n.remains(id)) == 0 {
		t.Fatal("nothing was left to remove")
	}
	n.scan(t, id)
	if left := n.remains(id); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

// remains returns a container's directories and cgroups, which cannot be removed before its
// processes exit.
func (n *riggedNode) remains(id string) (paths []string) {
	patterns := []string{n.cfg.bundle(criNamespace, id), filepath.Join(n.cfg.runcRoot()+"*", criNamespace, id)}
	for _, dir := range n.cfg.cgroups() {
		patterns = append(patterns, filepath.Join(dir, "*", id))
	}
	for _, pattern := range patterns {
		found, _ := filepath.Glob(pattern) // the pattern is valid
		paths = append(paths, found...)
	}
	return paths
}

// interruptStart cancels a container's start just after runc has created it. containerd's own
// cleanup, which occasionally loses a race, is forced to fail.
func (n *riggedNode) interruptStart(t *testing.T, id string) {
	t.Helper()
	n.set(t, "fail-delete")
	defer n.set(t, "hold-create")()
	call, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- n.start(call, id) }()
	n.awaitHeld(t, 1)
	cancel()
	if err := <-ended; err == nil {
		t.Fatal("it has started")
	}
	testkit.Eventually(t, "containerd has abandoned it", func() error {
		if !missing(n.cfg.bundle(criNamespace, id)) {
			return errors.New("it has a bundle")
		}
		return nil
	})
}

// leaveTask makes ctr create a task that it cannot start. CRI leaves the same state when a call is
// canceled before the creation's response arrives.
func (n *riggedNode) leaveTask(t *testing.T, args ...string) {
	t.Helper()
	defer n.set(t, "fail-start")()
	if err := n.cfg.ctr(t.Context(), nil, args...); err == nil || !strings.Contains(err.Error(), "OCI runtime start failed") {
		t.Fatalf("got %v, want a start that fails", err)
	}
}

func (n *riggedNode) hasNoRecord(t *testing.T, id string) {
	t.Helper()
	if err := n.cfg.ctr(t.Context(), nil, "containers", "info", id); err == nil || !strings.Contains(err.Error(), "not found") {
		t.Errorf("containerd's container: got %v, want that it is not found", err)
	}
}

// TestInterruptedStarts leaves each kind of half-started container next to a running pod.
func TestInterruptedStarts(t *testing.T) {
	cfg := testConfig(t, "starts")
	n := &riggedNode{rig: rig(t.TempDir())}
	if err := os.WriteFile(n.path("runc"), fmt.Appendf(nil, rigScript, cfg.binary("runc")), 0o755); err != nil {
		t.Fatal(err)
	}
	cfg.Handlers = []Handler{{Name: "rig", Binary: n.path("runc")}}
	h := New(cfg)
	h.reapPeriod = time.Hour
	stop := start(t, h)
	defer stop()
	n.node = dial(t, h)
	n.handler, n.reaper = "rig", startReaper{cfg: cfg, cri: n.node}
	n.reaper.cfg.Handlers = []Handler{{Name: "rig", Binary: cfg.binary("runc")}} // bypassing the rig
	sandbox, bystander, _ := n.pod("web", nil, "serve")
	n.sandbox = sandbox

	t.Run("slow starts are left alone", n.testSlowStarts)
	t.Run("only runc knows the container", func(t *testing.T) {
		id := n.create(t, sandbox, n.podConfig("web"), "cut", "sleep", "forever")
		n.interruptStart(t, id)
		n.reaps(t, id)
	})
	t.Run("a bundle without a task", n.testBundleWithoutTask)
	t.Run("a sandbox that failed", n.testFailedSandbox)
	t.Run("a sandbox that CRI has removed", func(t *testing.T) {
		const id = "lost"
		n.leaveTask(t, "run", "--detach", "--null-io", "--cgroup", cfg.CgroupParent+"/lost/"+id,
			"--runc-binary", n.path("runc"), "--runc-root", cfg.runcRoot()+"-rig", PauseImage, id)
		n.reaps(t, id)
		n.hasNoRecord(t, id)
	})
	t.Run("Run scans periodically, including the bundled runc", func(t *testing.T) {
		stop()
		begun := filepath.Join(cfg.RunDir, "runc", "k8s.io", "begun") // all that remains of a runc that was killed early
		if err := os.MkdirAll(begun, 0o700); err != nil {
			t.Fatal(err)
		}
		h := New(cfg)
		h.reapPeriod = 100 * time.Millisecond
		defer start(t, h)()
		testkit.Eventually(t, "the directory is removed", func() error {
			if !missing(begun) {
				return errors.New("it is there")
			}
			return nil
		})
	})
	n.running(t, bystander)
}

func (n *riggedNode) testSlowStarts(t *testing.T) {
	id := n.create(t, n.sandbox, n.podConfig("web"), "slow", "sleep", "forever")
	release := n.set(t, "hold-create")
	ended := make(chan error, 2)
	go func() { ended <- n.start(t.Context(), id) }()
	go func() {
		_, err := n.RunPodSandbox(t.Context(), &runtimeapi.RunPodSandboxRequest{Config: n.podConfig("slow"), RuntimeHandler: n.handler})
		ended <- err
	}()
	n.awaitHeld(t, 2)
	n.scan(t)
	n.scan(t)
	release()
	if err := errors.Join(<-ended, <-ended); err != nil {
		t.Fatal(err)
	}
	n.running(t, id)
}

func (n *riggedNode) testBundleWithoutTask(t *testing.T) {
	const id = "stale"
	state := filepath.Join(n.cfg.runcRoot(), criNamespace, id)
	if err := os.MkdirAll(state, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(n.cfg.bundle(criNamespace, id), 0o700); err != nil {
		t.Fatal(err)
	}
	n.scan(t)
	n.scan(t, id)
	if !missing(state) {
		t.Errorf("%s is left", state)
	}
}

func (n *riggedNode) testFailedSandbox(t *testing.T) {
	unset := n.set(t, "fail-start", "fail-kill", "fail-delete")
	if _, err := n.RunPodSandbox(t.Context(), &runtimeapi.RunPodSandboxRequest{Config: n.podConfig("failed"), RuntimeHandler: n.handler}); err == nil {
		t.Fatal("it has started")
	}
	unset()
	list, err := n.ListPodSandbox(t.Context(), &runtimeapi.ListPodSandboxRequest{
		Filter: &runtimeapi.PodSandboxFilter{State: &runtimeapi.PodSandboxStateValue{State: runtimeapi.PodSandboxState_SANDBOX_NOTREADY}},
	})
	if len(list.GetItems()) != 1 {
		t.Fatalf("sandboxes that are not ready: %v, %v; want one", list, err)
	}
	id := list.GetItems()[0].GetId()
	n.reaps(t, id)
	n.hasNoRecord(t, id)
	if _, err := n.RemovePodSandbox(t.Context(), &runtimeapi.RemovePodSandboxRequest{PodSandboxId: id}); err != nil {
		t.Error(err)
	}
}
