package apps

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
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
		"mv for a held edit":     {before: moved, script: "mv data new", edit: moved, oldPod: isDeleted, wantRevision: 2},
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
					n.checks.Data.MissingDisk = func(path string) *presence.MissingDiskError { return unmountedDisk(path, path) }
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

func TestDownOfAPausedApplication(t *testing.T) {
	moved := []string{"/data}", "/new}"}
	for name, tc := range map[string]struct {
		script   string
		edit     []string
		wantHeld bool
	}{
		"nothing changes":     {script: "true"},
		"starting over":       {script: "rm data/*"},
		"mv of the files":     {"mkdir new; mv data/* new", moved, true},
		"mv of the directory": {"mv data new", moved, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startHoldNode(t)
				testkit.Must(t, n.Pause(t.Context(), "db"))
				n.whileDown(tc.script)
				if !n.holdsPods() {
					t.Error("the old pod may start before the files have been read")
				}

				n.write(n.workload("db", tc.edit...))
				for _, wait := range []time.Duration{time.Second, 2 * downTimeout} {
					time.Sleep(wait)
					problems := fmt.Sprint(*n.held.Load())
					if n.holdsPods() != tc.wantHeld || strings.Contains(problems, "since the node was stopped") != tc.wantHeld {
						t.Errorf("after %v: got held %t with the problems %s, want %t", wait, n.holdsPods(), problems, tc.wantHeld)
					}
				}
				if app := n.Applications()[0]; app.State != string(revision.Paused) {
					t.Errorf("got %+v, want it still paused", app)
				}

				testkit.Must(t, n.Resume(t.Context(), "db"))
				time.Sleep(time.Second)
				_, err := n.api.CoreV1().Pods("default").Get(t.Context(), "db", metav1.GetOptions{})
				if isDeleted := err != nil; n.holdsPods() || isDeleted != tc.wantHeld {
					t.Errorf("after the resume: got held %t and deleted %t, want the old pod deleted only after a move", n.holdsPods(), isDeleted)
				}
			})
		})
	}
}

func TestPauseReleasesNoPodWithoutItsData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		n.whileDown("mv data new")
		n.write(n.workload("db"))
		testkit.Must(t, n.Pause(t.Context(), "db"))
		time.Sleep(2 * downTimeout)
		if !n.holdsPods() {
			t.Error("the pod may start although its directory is gone")
		}

		testkit.Must(t, os.Rename(n.dir+"/new", n.dir+"/data"))
		time.Sleep(2 * searchInterval)
		if n.holdsPods() {
			t.Error("the pod is still held although its directory is back")
		}
	})
}

func TestDownWithoutTheAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		n.stopAgent()
		incomplete, err := RecordDown(t.Context(), n.dir, n.cfg.Parser)
		if err != nil || len(incomplete) > 0 {
			t.Fatalf("got %v and %v, want a complete record", incomplete, err)
		}
		testkit.Must(t, os.Rename(n.dir+"/data", n.dir+"/new"))
		n.startAgent(n.cfg)
		if !n.holdsPods() {
			t.Error("the old pod may start before the files have been read")
		}

		n.write(n.workload("db", "/data}", "/new}"))
		time.Sleep(time.Second)
		if _, err := n.api.CoreV1().Pods("default").Get(t.Context(), "db", metav1.GetOptions{}); err == nil || n.Applications()[0].Revision != 2 {
			t.Errorf("got %+v and the error %v, want revision 2 without the old pod", n.Applications()[0], err)
		}
	})
}

func TestRestoredApplicationAwaitsAMovedDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		n.stopAgent()
		testkit.Must(t, os.Rename(n.dir+"/data", n.dir+"/new"))
		testkit.Must(t, RecordGone(n.dir, n.cfg.Parser, []string{n.dir + "/data"}))
		n.startAgent(n.cfg)
		n.write(n.workload("db"))
		time.Sleep(2 * downTimeout)
		if !n.holdsPods() {
			t.Error("the pod may start without its directory")
		}

		testkit.Must(t, os.Rename(n.dir+"/new", n.dir+"/data"))
		time.Sleep(2 * searchInterval)
		if n.holdsPods() {
			t.Error("the pod is still held although its directory is back")
		}
	})
}

func TestDownWithoutTheAgentHoldsAPodWithAClaim(t *testing.T) {
	for name, isMoved := range map[string]bool{"nothing changes": false, "a move to a directory": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startHoldNode(t)
				n.stopAgent()
				files := n.workload("db", "hostPath: {path: "+n.dir+"/data}", "persistentVolumeClaim: {claimName: data}")
				store := &revision.Store{Path: n.dir + "/" + storeFile}
				records, err := store.Load(n.cfg.Parser)
				testkit.Must(t, err)
				records["db"].Active.Documents = []manifest.Document{files}
				testkit.Must(t, store.Save(records))

				if incomplete, err := RecordDown(t.Context(), n.dir, n.cfg.Parser); err != nil || len(incomplete) != 1 {
					t.Fatalf("got %v and %v, want the record of db incomplete", incomplete, err)
				}
				n.startAgent(n.cfg)
				if !n.holdsPods() {
					t.Error("the old pod may start before the files have been read")
				}

				if isMoved {
					files = n.workload("db")
				}
				n.write(files)
				time.Sleep(time.Second)
				_, err = n.api.CoreV1().Pods("default").Get(t.Context(), "db", metav1.GetOptions{})
				if isDeleted := err != nil; n.holdsPods() || isDeleted != isMoved {
					t.Errorf("got held %t and deleted %t, want the old pod deleted only after a move", n.holdsPods(), isDeleted)
				}
			})
		})
	}
}
