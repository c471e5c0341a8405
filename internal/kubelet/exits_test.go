package kubelet_test

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crifake"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const taskPod = `{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {restartPolicy: Never, containers: [{name: task, image: "demo:1"}]}}`

// Both ways to stop a node's pods leave the marks that the next kubelet reads.
func TestInterruptedTaskRunsAgain(t *testing.T) {
	testenv.Need(t, "root") // cgroups
	runtime := crifake.Start(t)
	runtime.AddImage("demo:1")
	runtime.SetEvents(true)
	runtime.SetProgram("task", crifake.Program{ExitsCleanly: true})
	socket := filepath.Join(t.TempDir(), "cri.sock")
	runtime.Listen(t, socket)
	api := newAPI()
	dir := t.TempDir()

	run := func(restarts int32) *agent {
		a := start(t, dir, socket, api)
		a.SetManifests(parse(t, taskPod))
		testkit.Eventually(t, "the task runs", func() error {
			pod := waitReady(t, api)
			s := pod.Status.ContainerStatuses[0]
			last := s.LastTerminationState.Terminated
			if s.RestartCount != restarts || restarts > 0 && (last == nil || last.Reason != reason.Interrupted) {
				return fmt.Errorf("status: %+v", pod.Status)
			}
			return nil
		})
		a.stop()
		return a
	}

	if err := run(0).StopPods(t.Context(), func(string) {}); err != nil {
		t.Fatal(err)
	}
	run(1)
	if err := kubelet.StopAll(t.Context(), "unix://"+socket, dir, func(string) {}); err != nil {
		t.Fatal(err)
	}
	run(2)
}
