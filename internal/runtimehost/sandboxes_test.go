//go:build full

package runtimehost

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/faults/hang"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// dialAsKubelet is dial with the Host's interceptors.
func dialAsKubelet(t *testing.T, h *Host) node {
	t.Helper()
	return dial(t, h, grpc.WithChainUnaryInterceptor(h.Interceptors()...))
}

// initOf returns the PID of a sandbox's or container's first process, and that of its shim.
func initOf(t *testing.T, cfg Config, id string) (pid, shim int) {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(cfg.bundle(criNamespace, id), "init.pid"))
	if err == nil {
		pid, err = strconv.Atoi(string(data))
	}
	if err != nil {
		t.Fatal(err)
	}
	return pid, cfg.shimPID(id)
}

func awaitExit(t *testing.T, pid int) {
	t.Helper()
	testkit.Eventually(t, fmt.Sprint("process ", pid, " exits"), func() error {
		if stat, ok := statOf(pid); ok && stat.state != "Z" {
			return errors.New("state " + stat.state)
		}
		return nil
	})
}

// TestSharedShims takes away what a shared shim might depend on: the pod that started it, containerd,
// and another shim.
func TestSharedShims(t *testing.T) {
	cfg := testConfig(t, "shared")
	cfg.PodsPerShim = 3
	h := New(cfg)
	h.reapPeriod = 100 * time.Millisecond
	defer start(t, h)()
	n := dialAsKubelet(t, h)
	type pod struct {
		sandbox, container string
		pid, shim          int
	}
	add := func(name string) (p pod) {
		p.sandbox, p.container, _ = n.pod(name, nil, "serve")
		p.pid, p.shim = initOf(t, cfg, p.container)
		return p
	}
	works := func(pods ...pod) {
		t.Helper()
		for _, p := range pods {
			n.running(t, p.container)
			if out, err := n.exec(p.container, "/demo", "echo", "here"); err != nil || !strings.Contains(out, "here") {
				t.Errorf("exec: %q, %v", out, err)
			}
		}
	}

	a, b, c, d := add("a"), add("b"), add("c"), add("d")
	if a.shim != b.shim || a.shim != c.shim || a.shim == d.shim {
		t.Fatalf("shims: %d %d %d %d; want three pods in the first", a.shim, b.shim, c.shim, d.shim)
	}

	n.removePod(a.sandbox)
	e := add("e")
	if e.shim != b.shim {
		t.Errorf("got shim %d, want %d, which has room", e.shim, b.shim)
	}
	works(b, c, e)

	old := containerdPID(t, cfg)
	if err := syscall.Kill(old, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	awaitExit(t, old)
	works(b, c, d, e)

	n.removePod(c.sandbox) // so that the group has room
	if err := syscall.Kill(b.shim, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	awaitExit(t, b.shim)
	f := add("f")
	for _, p := range []pod{b, e} {
		awaitExit(t, p.pid)
		// This fails while containerd cleans up after the shim; the kubelet retries too.
		testkit.Eventually(t, "the pod can be removed", func() error {
			_, err := n.RemovePodSandbox(t.Context(), &runtimeapi.RemovePodSandboxRequest{PodSandboxId: p.sandbox})
			return err
		})
	}
	works(d, f)

	n.removePod(d.sandbox)
	n.removePod(f.sandbox)
	awaitExit(t, d.shim)
	testkit.Eventually(t, "no socket is left", func() error {
		if left, err := names(cfg.shimSocketDir()); err != nil || len(left) > 0 {
			return fmt.Errorf("%v: %w", left, err)
		}
		return nil
	})
}

// TestSharedShimOutlivesItsLastPod stops the only pod of a shim at various points of the next one's
// start. Without package shimgroup's rules, the shim exits and that start fails.
func TestSharedShimOutlivesItsLastPod(t *testing.T) {
	h, stop := run(t, testConfig(t, "relay"))
	defer stop()
	n := dialAsKubelet(t, h)
	var last string
	for i := range 20 {
		var stopped sync.WaitGroup
		if previous := last; previous != "" {
			stopped.Go(func() {
				time.Sleep(time.Duration(i) * 5 * time.Millisecond)
				if _, err := n.StopPodSandbox(t.Context(), &runtimeapi.StopPodSandboxRequest{PodSandboxId: previous}); err != nil {
					t.Error(err)
				}
			})
		}
		got, err := n.RunPodSandbox(t.Context(), &runtimeapi.RunPodSandboxRequest{Config: n.podConfig(fmt.Sprint("pod-", i))})
		stopped.Wait()
		if err != nil {
			t.Fatal(err)
		}
		last = got.GetPodSandboxId()
	}
}

// TestHungShim checks that a hung shim blocks neither new pods, nor the start of containerd, nor
// the removal of the instance.
func TestHungShim(t *testing.T) {
	cfg := testConfig(t, "hung")
	h := New(cfg)
	h.reapPeriod = 100 * time.Millisecond
	defer start(t, h)()
	n := dialAsKubelet(t, h)
	sandbox, container, _ := n.pod("stuck", nil, "serve")
	pid, hung := initOf(t, cfg, container)
	if !cfg.shimResponds(t.Context(), []string{"gone", sandbox}) {
		t.Error("a healthy shim does not respond")
	}
	hang.Process(t, hung)
	_, healthy, _ := n.pod("healthy", nil, "serve")
	_, other := initOf(t, cfg, healthy)

	old := containerdPID(t, cfg)
	if err := syscall.Kill(old, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	awaitExit(t, old)
	n.running(t, healthy)
	awaitExit(t, pid)
	awaitExit(t, hung)
	if log, err := os.ReadFile(cfg.logFile()); err != nil || strings.Contains(string(log), "deadline exceeded") {
		t.Errorf("containerd waited for the shim: %v\n%s", err, log)
	}

	hang.Process(t, other) // for testConfig's cleanup
}

// TestReplacedPauseImageIsUnpinned starts with the pause image of another release.
func TestReplacedPauseImageIsUnpinned(t *testing.T) {
	cfg := testConfig(t, "repause")
	h, stop := run(t, cfg)
	archive := archiveOf(t, PauseImage, "another release", nil)
	old, err := ociimage.ReadArchive(bytes.NewReader(archive), "")
	if err == nil {
		err = h.Import(t.Context(), bytes.NewReader(archive), old.Images)
	}
	if stop(); err != nil {
		t.Fatal(err)
	}
	h, stop = run(t, cfg)
	defer stop()
	testkit.Until(t, "the old image can be collected", func() bool {
		id, pinned, err := h.Image(t.Context(), old.Images[0].IDs[0])
		return err == nil && id != "" && !pinned
	})
}

// TestPause checks that the pause process runs under its seccomp profile, reaps orphans, and exits
// on SIGTERM.
func TestPause(t *testing.T) {
	cfg := testConfig(t, "pause")
	h, stop := run(t, cfg)
	defer stop()
	n := dialAsKubelet(t, h)
	config := n.podConfig("web")
	config.Linux.SecurityContext = &runtimeapi.LinuxSandboxSecurityContext{
		Seccomp: &runtimeapi.SecurityProfile{ProfileType: runtimeapi.SecurityProfile_RuntimeDefault},
	}
	got, err := n.RunPodSandbox(t.Context(), &runtimeapi.RunPodSandboxRequest{Config: config})
	if err != nil {
		t.Fatal(err)
	}
	spec, err := os.ReadFile(filepath.Join(cfg.bundle(criNamespace, got.GetPodSandboxId()), "config.json"))
	if err != nil || !strings.Contains(string(spec), `"rt_sigtimedwait"`) || strings.Contains(string(spec), `"ptrace"`) {
		t.Errorf("the sandbox lacks the small seccomp profile: %v: %s", err, spec)
	}
	pid, _ := initOf(t, cfg, got.GetPodSandboxId())
	testkit.Eventually(t, "pause waits", func() error {
		status, err := os.ReadFile(procPath(pid, "status"))
		for _, want := range []string{"Name:\tpause\n", "State:\tS", "Threads:\t1\n", "Seccomp:\t2\n"} {
			if !strings.Contains(string(status), want) {
				return fmt.Errorf("no %q in %s: %w", want, status, err)
			}
		}
		_, mask, _ := strings.Cut(string(status), "SigIgn:\t")
		if ignored, err := strconv.ParseUint(mask[:16], 16, 64); err != nil || ignored&(1<<(syscall.SIGCHLD-1)) == 0 {
			return fmt.Errorf("SIGCHLD is not ignored: %w", err)
		}
		return nil
	})
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	awaitExit(t, pid)
}
