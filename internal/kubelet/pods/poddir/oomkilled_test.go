package poddir

import (
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCorrectOOMKills(t *testing.T) {
	root := t.TempDir()
	dir := criconfig.PodDir(root, "u")
	testkit.Must(t, os.MkdirAll(dir, 0o750))
	exited := func(id string, code int32) observed.ContainerStatus {
		return observed.ContainerStatus{ID: id, State: observed.Exited, ExitCode: code, Reason: "Error"}
	}
	// Each inspection is by a new kubelet process.
	inspect := func(isVictim func(string) bool, containers ...observed.ContainerStatus) (reasons []string) {
		status := &observed.Status{UID: "u", Containers: containers}
		New(root, t.TempDir()).CorrectOOMKills(status, isVictim)
		for _, c := range status.Containers {
			reasons = append(reasons, c.Reason)
		}
		return reasons
	}
	inLog := func(id string) bool { return id != "stopped" }
	notInLog := func(string) bool { return false }

	for _, isVictim := range []func(string) bool{inLog, notInLog} {
		got := inspect(isVictim, exited("victim", 137), exited("stopped", 137), exited("survivor", 1))
		if diff := cmp.Diff([]string{"OOMKilled", "Error", "Error"}, got); diff != "" {
			t.Errorf("reasons (-want +got):\n%s", diff)
		}
	}

	inspect(notInLog, exited("stopped", 137))
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("after the container's removal: got the marks %v, %v; want none", left, err)
	}
}
