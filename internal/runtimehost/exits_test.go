//go:build full

package runtimehost

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestExitWhileContainerdIsDown(t *testing.T) {
	cfg := testConfig(t, "exits")
	h, stop := run(t, cfg)
	n := dialAsKubelet(t, h)
	containers := map[string]string{}
	for _, name := range []string{"succeeds", "fails", "start-missed", "start-missed-fails", "runs"} {
		_, containers[name], _ = n.pod(name, nil, "serve")
	}
	for name, id := range containers {
		// The demo exits with 0 on SIGTERM once it serves.
		testkit.Eventually(t, name+" serves", func() error {
			_, err := n.exec(id, "/demo", "get", "http://127.0.0.1:8080/")
			return err
		})
	}
	stop()

	killContainerd := func() {
		pid := containerdPID(t, cfg)
		testkit.Must(t, syscall.Kill(pid, syscall.SIGKILL))
		awaitExit(t, pid)
	}
	killContainerd()
	for name, signal := range map[string]syscall.Signal{
		"succeeds": syscall.SIGTERM, "fails": syscall.SIGKILL,
		"start-missed": syscall.SIGTERM, "start-missed-fails": syscall.SIGKILL,
	} {
		pid, _ := initOf(t, cfg, containers[name])
		testkit.Must(t, syscall.Kill(pid, signal))
		testkit.Eventually(t, "the shim sees the exit", func() error {
			_, err := os.Stat(filepath.Join(cfg.bundle(criNamespace, containers[name]), exitFile))
			return err
		})
	}

	// containerd records a start only after the process has begun, and can die in between.
	for _, name := range []string{"start-missed", "start-missed-fails"} {
		checkpoint := cfg.store().criContainer(containers[name], "status")
		data, err := os.ReadFile(checkpoint)
		testkit.Must(t, err)
		testkit.Must(t, os.WriteFile(checkpoint, regexp.MustCompile(`"StartedAt":\d+`).ReplaceAll(data, []byte(`"StartedAt":0`)), 0o600))
	}

	want := map[string]string{
		"succeeds": "CONTAINER_EXITED 0 Completed", "fails": "CONTAINER_EXITED 137 Error",
		"start-missed": "CONTAINER_EXITED 0 Completed", "start-missed-fails": "CONTAINER_EXITED 137 Error",
		"runs": "CONTAINER_RUNNING 0 ",
	}
	restartAndCheck := func(when string) {
		h, stop := run(t, cfg)
		defer stop()
		n := dialAsKubelet(t, h)
		for name, id := range containers {
			response, err := n.ContainerStatus(t.Context(), &runtimeapi.ContainerStatusRequest{ContainerId: id})
			testkit.Must(t, err)
			s := response.GetStatus()
			if got := fmt.Sprintf("%v %d %s", s.GetState(), s.GetExitCode(), s.GetReason()); got != want[name] {
				t.Errorf("%s, %s: got %q, want %q", when, name, got, want[name])
			}
		}
	}
	restartAndCheck("after containerd's return")

	killContainerd()
	testkit.Must(t, New(cfg).Terminate(t.Context(), DefaultGrace))
	testkit.Must(t, New(cfg).Stop(t.Context()))
	want["runs"] = "CONTAINER_EXITED 255 Unknown"
	restartAndCheck("after the node has stopped the rest without containerd")
}
