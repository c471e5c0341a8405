//go:build full

package runtimehost

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	busybox = "/bin/busybox"
	// lastWords fills containerd's buffer with short lines, and ends with an incomplete line.
	lastWords = `yes "" | head -n 4000; printf goodbye`
	// exhaustMemory is killed by the OOM killer.
	exhaustMemory = "tail /dev/zero"
)

// TestEarlyExit holds containerd's clean-up after each kind of exit. An exit that is reported meanwhile must equal
// the one that containerd reports afterwards.
func TestEarlyExit(t *testing.T) {
	n := newExitNode(t, "early")
	killShim := func(shim int) { testkit.Must(t, syscall.Kill(shim, syscall.SIGKILL)) }
	killContainerd := func(int) { testkit.Must(t, syscall.Kill(containerdPID(t, n.cfg), syscall.SIGKILL)) }

	const own, pod, host = runtimeapi.NamespaceMode_CONTAINER, runtimeapi.NamespaceMode_POD, runtimeapi.NamespaceMode_NODE
	for i, tc := range []struct {
		name    string
		pids    runtimeapi.NamespaceMode
		script  string
		during  func(shim int) // disturbs the clean-up
		isEarly bool
		want    string
	}{
		{name: "success", pids: own, script: "exit 0", isEarly: true, want: "0 Completed"},
		{name: "failure", pids: own, script: "exit 3", isEarly: true, want: "3 Error"},
		{name: "shim dies", pids: own, script: "exit 3", during: killShim, isEarly: true, want: "3 Error"},
		{name: "containerd dies", pids: own, script: "exit 3", during: killContainerd, isEarly: true, want: "3 Error"},
		{name: "OOM kill", pids: own, script: "exec " + exhaustMemory, want: "137 OOMKilled"},
		{name: "OOM kill of a child", pids: own, script: exhaustMemory + "; exit 137", want: "137 OOMKilled"},
		{name: "the pod's PID namespace", pids: pod, script: "sleep 1000 & exit 3", want: "3 Error"},
		{name: "the host's PID namespace", pids: host, script: "sleep 1000 & exit 3", want: "3 Error"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			name := fmt.Sprint("pod-", i)
			p := n.runPod(t, name, tc.pids)
			id := p.run(t, "main", 0, tc.script)
			pid, shim := initOf(t, n.cfg, id)
			release := n.set(t, "hold-delete")
			testkit.Must(t, syscall.Kill(pid, syscall.SIGUSR1))
			testkit.Until(t, "the clean-up is held", func() bool {
				held, _ := os.ReadFile(n.path("hold-delete"))
				return strings.Contains(string(held), id)
			})

			var first *runtimeapi.ContainerStatus
			if tc.isEarly {
				if got := n.awaitAnnouncement(t); got != types.UID(name) {
					t.Errorf("announced: got the pod %q, want %q", got, name)
				}
				first = n.awaitExited(t, id)
			} else if got := n.status(t, id).GetState(); got != runtimeapi.ContainerState_CONTAINER_RUNNING {
				t.Errorf("during the clean-up: got %v", got)
			}
			if !n.isListedAsRunning(t, id) {
				t.Error("a stop would not wait for the clean-up")
			}
			if tc.during != nil {
				tc.during(shim)
			}
			release()

			final := n.finalStatus(t, id)
			if got := fmt.Sprint(final.GetExitCode(), " ", final.GetReason()); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
			if tc.isEarly {
				wantSameExit(t, first, final)
			}
		})
	}

	t.Run("log is still open", func(t *testing.T) {
		id := n.runPod(t, "log", own).run(t, "main", 0, "exit 1")
		log, err := os.OpenFile(n.status(t, id).GetLogPath(), os.O_WRONLY|os.O_APPEND, 0)
		testkit.Must(t, err)
		n.set(t, "hold-delete")
		testkit.Must(t, syscall.Kill(n.cfg.initPID(id), syscall.SIGUSR1))
		n.awaitAnnouncement(t)

		n.running(t, id)
		testkit.Must(t, log.Close())
		n.awaitExited(t, id)
	})

	t.Run("restart during the clean-up", func(t *testing.T) {
		p := n.runPod(t, "restart", own)
		old := p.run(t, "main", 0, "exit 1")
		release := n.set(t, "hold-delete")
		testkit.Must(t, syscall.Kill(n.cfg.initPID(old), syscall.SIGUSR1))
		first := n.awaitExited(t, old)
		next := p.run(t, "main", 1, "exit 1")
		release()

		wantSameExit(t, first, n.finalStatus(t, old))
		_, err := n.RemoveContainer(t.Context(), &runtimeapi.RemoveContainerRequest{ContainerId: old})
		testkit.Must(t, err)
		n.running(t, next)
	})
}

// TestManyEarlyExits ends 100 containers together, and inspects their pods at each announcement, as the kubelet does.
// From the moment at which a container is reported as exited, it must have a complete log and its final status.
func TestManyEarlyExits(t *testing.T) {
	const pods, containers = 20, 5
	n := newExitNode(t, "many")
	byPod := map[types.UID][]string{}
	for i := range pods {
		name := fmt.Sprint("pod-", i)
		p := n.runPod(t, name, runtimeapi.NamespaceMode_CONTAINER)
		for j := range containers {
			id := p.run(t, fmt.Sprint("c", j), 0, fmt.Sprintf("%s; exit %d", lastWords, j))
			byPod[types.UID(name)] = append(byPod[types.UID(name)], id)
		}
	}

	first := map[string]*runtimeapi.ContainerStatus{}
	inspect := func(pod types.UID) {
		for _, id := range byPod[pod] {
			status := n.status(t, id)
			if first[id] != nil || status.GetState() != runtimeapi.ContainerState_CONTAINER_EXITED {
				continue
			}
			first[id] = status
			if log, err := os.ReadFile(status.GetLogPath()); !strings.HasSuffix(string(log), " goodbye\n") {
				t.Errorf("%s: the log is incomplete, with %d bytes (%v)", id, len(log), err)
			}
		}
	}

	release := n.set(t, "hold-delete")
	for _, ids := range byPod {
		for _, id := range ids {
			testkit.Must(t, syscall.Kill(n.cfg.initPID(id), syscall.SIGUSR1))
		}
	}
	for range pods * containers {
		inspect(n.awaitAnnouncement(t))
	}
	testkit.Until(t, "all logs are closed", func() bool {
		for pod := range byPod {
			inspect(pod)
		}
		return len(first) == pods*containers
	})
	release()

	for id, status := range first {
		wantSameExit(t, status, n.finalStatus(t, id))
	}
}

func wantSameExit(t *testing.T, first, final *runtimeapi.ContainerStatus) {
	t.Helper()
	if diff := cmp.Diff(first, final, protocmp.Transform()); diff != "" {
		t.Errorf("the status has changed (-first +final):\n%s", diff)
	}
}

// An exitNode runs shell scripts under a rig, and sees them as the kubelet does.
type exitNode struct {
	node
	rig
	announced chan types.UID // from Config.ReportExit
}

func newExitNode(t *testing.T, id string) exitNode {
	t.Helper()
	testenv.Need(t, busybox)
	cfg := testConfig(t, id)
	n := exitNode{rig: rig(t.TempDir()), announced: make(chan types.UID, 1000)} // more than any test has exits
	testkit.Must(t, os.WriteFile(n.path("runc"), fmt.Appendf(nil, rigScript, cfg.binary("runc")), 0o755))
	cfg.Handlers = []Handler{{Name: "rig", Binary: n.path("runc"), Default: true}}
	cfg.ReportExit = func(pod types.UID) { n.announced <- pod }
	h, stop := run(t, cfg)
	t.Cleanup(stop)
	n.node = dialAsKubelet(t, h)
	return n
}

func (n exitNode) awaitAnnouncement(t *testing.T) types.UID {
	t.Helper()
	select {
	case pod := <-n.announced:
		return pod
	case <-time.After(time.Minute):
		t.Fatal("no exit was announced")
		return ""
	}
}

// status returns nil while containerd restarts.
func (n exitNode) status(t *testing.T, id string) *runtimeapi.ContainerStatus {
	response, _ := n.ContainerStatus(t.Context(), &runtimeapi.ContainerStatusRequest{ContainerId: id})
	return response.GetStatus()
}

func (n exitNode) awaitExited(t *testing.T, id string) (status *runtimeapi.ContainerStatus) {
	t.Helper()
	testkit.Until(t, "the status shows the exit", func() bool {
		status = n.status(t, id)
		return status.GetState() == runtimeapi.ContainerState_CONTAINER_EXITED
	})
	return status
}

// isListedAsRunning also returns true while containerd restarts.
func (n exitNode) isListedAsRunning(t *testing.T, id string) bool {
	list, _ := n.ListContainers(t.Context(), &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{Id: id}})
	return len(list.GetContainers()) == 0 || list.GetContainers()[0].GetState() == runtimeapi.ContainerState_CONTAINER_RUNNING
}

// finalStatus returns the status once containerd itself reports the exit.
func (n exitNode) finalStatus(t *testing.T, id string) *runtimeapi.ContainerStatus {
	t.Helper()
	testkit.Until(t, "containerd reports the exit", func() bool { return !n.isListedAsRunning(t, id) })
	return n.awaitExited(t, id)
}

type scriptPod struct {
	exitNode
	id     string
	config *runtimeapi.PodSandboxConfig
}

func (n exitNode) runPod(t *testing.T, name string, pids runtimeapi.NamespaceMode) scriptPod {
	t.Helper()
	config := n.podConfig(name)
	config.Linux.SecurityContext = &runtimeapi.LinuxSandboxSecurityContext{NamespaceOptions: &runtimeapi.NamespaceOption{Pid: pids}}
	testkit.Must(t, os.MkdirAll(config.GetLogDirectory(), 0o755))
	sandbox, err := n.RunPodSandbox(t.Context(), &runtimeapi.RunPodSandboxRequest{Config: config})
	testkit.Must(t, err)
	return scriptPod{n, sandbox.GetPodSandboxId(), config}
}

// run starts a container that runs script when it receives SIGUSR1, and returns its ID.
func (p scriptPod) run(t *testing.T, name string, attempt uint32, script string) string {
	t.Helper()
	const memory = 32 << 20
	log := fmt.Sprintf("%s-%d.log", name, attempt)
	created, err := p.CreateContainer(t.Context(), &runtimeapi.CreateContainerRequest{
		PodSandboxId: p.id, SandboxConfig: p.config,
		Config: &runtimeapi.ContainerConfig{
			Metadata: &runtimeapi.ContainerMetadata{Name: name, Attempt: attempt},
			Image:    &runtimeapi.ImageSpec{Image: DemoImage},
			Command:  []string{busybox, "sh", "-c", `trap "$0" USR1; echo ready; sleep 1000 & wait`, script},
			Mounts:   []*runtimeapi.Mount{{HostPath: busybox, ContainerPath: busybox, Readonly: true}},
			LogPath:  log,
			Linux: &runtimeapi.LinuxContainerConfig{
				Resources:       &runtimeapi.LinuxContainerResources{MemoryLimitInBytes: memory, MemorySwapLimitInBytes: memory},
				SecurityContext: &runtimeapi.LinuxContainerSecurityContext{NamespaceOptions: p.config.GetLinux().GetSecurityContext().GetNamespaceOptions()},
			},
		},
	})
	testkit.Must(t, err)
	testkit.Must(t, p.start(t.Context(), created.GetContainerId()))
	testkit.Until(t, "the container handles its signal", func() bool {
		output, _ := os.ReadFile(filepath.Join(p.config.GetLogDirectory(), log))
		return strings.Contains(string(output), "ready")
	})
	return created.GetContainerId()
}
