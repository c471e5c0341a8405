//go:build full

package runtimehost

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestRuncCallsAfterExit checks that the shim omits only the calls of runc that would do nothing: when containerd
// reports an exit, the container has no process, cgroup or state left.
func TestRuncCallsAfterExit(t *testing.T) {
	cfg := testConfig(t, "calls")
	log := filepath.Join(t.TempDir(), "calls")
	runc := filepath.Join(t.TempDir(), "logging-runc")
	testkit.Must(t, os.WriteFile(runc, fmt.Appendf(nil, "#!/bin/sh\necho \"$@\" >>%s\nexec %s \"$@\"\n", log, cfg.binary("runc")), 0o755))
	cfg.Handlers = []Handler{{Name: "logging", Binary: runc, Default: true}}
	h, stop := run(t, cfg)
	defer stop()
	dialAsKubelet(t, h).pod("neighbor", nil, "sleep", "forever")

	exits := func(t *testing.T, id string) {
		testkit.Must(t, syscall.Kill(cfg.initPID(id), syscall.SIGTERM))
	}
	isKilled := func(t *testing.T, id string) {
		testkit.Must(t, cfg.ctr(t.Context(), nil, "tasks", "kill", "--all", "--signal=SIGKILL", id))
	}
	shimDies := func(t *testing.T, id string) {
		_, shim := initOf(t, cfg, id)
		testkit.Must(t, syscall.Kill(shim, syscall.SIGKILL))
	}
	shimDiesBeforeDeleting := func(t *testing.T, id string) {
		_, shim := initOf(t, cfg, id)
		containerd := containerdPID(t, cfg)
		testkit.Must(t, syscall.Kill(containerd, syscall.SIGSTOP))
		defer func() { testkit.Must(t, syscall.Kill(containerd, syscall.SIGKILL)) }()
		exits(t, id)
		testkit.Until(t, "the shim sees the exit", func() bool { return !missing(filepath.Join(cfg.bundle(criNamespace, id), exitFile)) })
		testkit.Must(t, syscall.Kill(shim, syscall.SIGKILL))
		awaitExit(t, shim)
	}

	const own, pod, host = runtimeapi.NamespaceMode_CONTAINER, runtimeapi.NamespaceMode_POD, runtimeapi.NamespaceMode_NODE
	for i, tc := range []struct {
		name      string
		pids      runtimeapi.NamespaceMode
		end       func(t *testing.T, id string)
		succeeds  bool // For a dead shim, containerd reports either 137 or 255.
		wantCalls []string
	}{
		{"exit", own, exits, true, []string{"delete"}},
		{"exit in the pod's PID namespace", pod, exits, true, []string{"kill --all", "kill --all", "delete"}},
		{"exit in the host's PID namespace", host, exits, true, []string{"kill --all", "kill --all", "delete"}},
		{"kill of a running container", own, isKilled, false, []string{"kill --all", "delete"}},
		{"dead shim", own, shimDies, false, []string{"delete --force"}},
		{"dead shim in the pod's PID namespace", pod, shimDies, false, []string{"delete --force"}},
		{"dead shim in the host's PID namespace", host, shimDies, false, []string{"delete --force"}},
		{"shim dies between exit and deletion", own, shimDiesBeforeDeleting, true, []string{"delete --force"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n := riggedNode{node: dialAsKubelet(t, h)}
			id := n.startInPIDNamespace(fmt.Sprint("pod-", i), tc.pids)
			pids := n.addProcess(id)
			tc.end(t, id)

			var status *runtimeapi.ContainerStatus
			testkit.Until(t, "containerd reports the exit", func() bool {
				response, _ := n.ContainerStatus(t.Context(), &runtimeapi.ContainerStatusRequest{ContainerId: id}) // It may be restarting.
				status = response.GetStatus()
				return status.GetState() == runtimeapi.ContainerState_CONTAINER_EXITED
			})
			if got := status.GetExitCode(); (got == 0) != tc.succeeds {
				t.Errorf("got exit code %d, want success: %t", got, tc.succeeds)
			}
			if alive := slices.DeleteFunc(pids, isExiting); len(alive) > 0 {
				t.Errorf("processes %v have survived", alive)
			}
			if left := n.remains(id); len(left) > 0 {
				t.Errorf("left: %v", left)
			}

			lines, err := os.ReadFile(log)
			testkit.Must(t, err)
			var calls []string
			for _, match := range regexp.MustCompile(` ((?:kill|delete)(?: --\w+)?) `+id).FindAllSubmatch(lines, -1) {
				calls = append(calls, string(match[1]))
			}
			if !slices.Equal(calls, tc.wantCalls) {
				t.Errorf("calls of runc: got %q, want %q", calls, tc.wantCalls)
			}
		})
	}
}

// startInPIDNamespace starts a pod, and returns its container, which exits with 0 on SIGTERM.
func (n node) startInPIDNamespace(name string, mode runtimeapi.NamespaceMode) string {
	n.t.Helper()
	namespaces := &runtimeapi.NamespaceOption{Pid: mode}
	pod := n.podConfig(name)
	pod.Linux.SecurityContext = &runtimeapi.LinuxSandboxSecurityContext{NamespaceOptions: namespaces}
	sandbox, err := n.RunPodSandbox(n.t.Context(), &runtimeapi.RunPodSandboxRequest{Config: pod})
	testkit.Must(n.t, err)
	created, err := n.CreateContainer(n.t.Context(), &runtimeapi.CreateContainerRequest{
		PodSandboxId: sandbox.GetPodSandboxId(), SandboxConfig: pod,
		Config: &runtimeapi.ContainerConfig{
			Metadata: &runtimeapi.ContainerMetadata{Name: "demo"},
			Image:    &runtimeapi.ImageSpec{Image: DemoImage},
			Args:     []string{"serve"},
			Linux:    &runtimeapi.LinuxContainerConfig{SecurityContext: &runtimeapi.LinuxContainerSecurityContext{NamespaceOptions: namespaces}},
		},
	})
	testkit.Must(n.t, err)
	id := created.GetContainerId()
	testkit.Must(n.t, n.start(n.t.Context(), id))
	testkit.Eventually(n.t, name+" serves", func() error {
		_, err := n.exec(id, "/demo", "get", "http://127.0.0.1:8080/")
		return err
	})
	return id
}

// addProcess starts a second process in a container, and returns the PIDs of both.
func (n node) addProcess(id string) (pids []int) {
	n.t.Helper()
	var call sync.WaitGroup
	n.t.Cleanup(call.Wait)
	call.Go(func() {
		_, _ = n.ExecSync(n.t.Context(), &runtimeapi.ExecSyncRequest{ContainerId: id, Cmd: []string{"/demo", "sleep", "forever"}}) // It is killed.
	})

	files, _ := filepath.Glob(filepath.Join(n.cfg.cgroups()[0], "*", id, "cgroup.procs")) // The pattern is valid.
	testkit.Until(n.t, "both processes run", func() bool {
		list, err := os.ReadFile(files[0])
		testkit.Must(n.t, err)
		pids = nil
		for field := range strings.FieldsSeq(string(list)) {
			pid, _ := strconv.Atoi(field)
			if name, _ := os.ReadFile(procPath(pid, "comm")); string(name) == "demo\n" {
				pids = append(pids, pid)
			}
		}
		return len(pids) == 2
	})
	return pids
}
