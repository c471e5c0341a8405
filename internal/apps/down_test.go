package apps

import (
	"context"
	"errors"
	"os/exec"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// whileDown stops the node, runs a script in its directory, and starts an agent that has not read its files yet.
func (n *holdNode) whileDown(script string) {
	n.t.Helper()
	record, err := n.PrepareDown(n.t.Context())
	testkit.Must(n.t, err)
	n.stopAgent()
	testkit.Must(n.t, record(n.t.Context()))
	testkit.Must(n.t, exec.CommandContext(n.t.Context(), "sh", "-ec", `cd "$0"; `+script, n.dir).Run())
	n.startAgent(n.cfg)
}

func (n *holdNode) holdsPods() bool {
	n.t.Helper()
	isHeld, err := n.HoldsPods(n.t.Context(), workload.Key{Kind: "StatefulSet", Namespace: "default", Name: "db"})
	testkit.Must(n.t, err)
	return isHeld
}

func TestDownIsAStop(t *testing.T) {
	const waits, starts, isDeleted = "waits", "starts", "is deleted"
	moved, typo := []string{"/data}", "/new}"}, []string{"/data}", "/typo}"}
	for name, tc := range map[string]struct {
		// before is an edit that is held when the node goes down, and edit is in the files when it starts.
		before, edit  []string
		script        string
		isDiskMissing bool
		// oldPod says what becomes of the pod from before.
		oldPod       string
		wantRevision int
	}{
		"nothing changes":        {script: "true", oldPod: starts, wantRevision: 1},
		"another edit":           {script: "true", edit: []string{"value: first", "value: second"}, oldPod: starts, wantRevision: 2},
		"mv of the files":        {script: "mkdir new; mv data/* new", edit: moved, oldPod: isDeleted, wantRevision: 2},
		"mv of the directory":    {script: "mv data new", edit: moved, oldPod: isDeleted, wantRevision: 2},
		"a copy for a held edit": {before: moved, script: "cp -a data new", edit: moved, oldPod: isDeleted, wantRevision: 2},
		"a typo after a copy":    {script: "cp -a data new", edit: typo, oldPod: starts, wantRevision: 1},
		"a typo after mv":        {script: "mkdir new; mv data/* new", edit: typo, oldPod: waits, wantRevision: 1},
		"mv without an edit":     {script: "mv data new", oldPod: waits, wantRevision: 1},
		"starting over":          {script: "rm data/*", oldPod: starts, wantRevision: 1},
		"the kubelet waits":      {script: "mv data unmounted", isDiskMissing: true, oldPod: starts, wantRevision: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startHoldNode(t)
				if tc.before != nil {
					n.try("edit", n.workload("db", tc.before...))
				}
				if tc.isDiskMissing {
					n.cfg.CheckHostPath = func(context.Context, string) error { return errors.New("the disk is not mounted") }
				}
				n.whileDown(tc.script)
				if !n.holdsPods() {
					t.Error("the old pod may start before the files have been read")
				}

				n.write(n.workload("db", tc.edit...))
				time.Sleep(time.Second)
				got := starts
				if _, err := n.api.CoreV1().Pods("default").Get(t.Context(), "db", metav1.GetOptions{}); err != nil {
					got = isDeleted
				} else if n.holdsPods() {
					got = waits
				}
				if app := n.Applications()[0]; got != tc.oldPod || app.Revision != tc.wantRevision {
					t.Errorf("the old pod %s at revision %d, want that it %s at revision %d", got, app.Revision, tc.oldPod, tc.wantRevision)
				}

				time.Sleep(2 * downTimeout)
				if got := n.holdsPods(); got != (tc.oldPod == waits) {
					t.Errorf("later, the pods are held: got %t", got)
				}
			})
		})
	}
}

func TestUndoOfAMoveDuringDownIsHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		n.whileDown("mkdir new; mv data/* new")
		moved := n.workload("db", "/data}", "/new}")
		n.write(moved)
		time.Sleep(time.Second)
		n.serve(moved)
		time.Sleep(2 * time.Minute)

		n.write(n.workload("db"))
		time.Sleep(2 * quietTime)
		if app := n.Applications()[0]; app.State != string(revision.Held) || app.Revision != 2 {
			t.Errorf("got %+v, want the undo held", app)
		}
	})
}

func TestPodsStartAfterDownIfTheFilesCannotBeRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		n.whileDown("true")
		time.Sleep(downTimeout + time.Second)
		if n.holdsPods() {
			t.Error("the pods are still held")
		}
	})
}

func TestDownLeavesAPausedApplicationAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		testkit.Must(t, n.Pause(t.Context(), "db"))
		n.whileDown("true")
		if n.holdsPods() {
			t.Error("the pods wait for a check that no paused application gets")
		}
	})
}
