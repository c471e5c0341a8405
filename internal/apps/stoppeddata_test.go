package apps

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// watchProblems returns a function that prints the problems other than holds. It applies from the agent's next start.
func (n *holdNode) watchProblems() func() string {
	var last atomic.Value
	report := n.cfg.Report
	n.cfg.Report = func(held []manifest.Problem, others []health.Problem) {
		report(held, others)
		last.Store(fmt.Sprint(others))
	}
	return func() string { return fmt.Sprint(last.Load()) }
}

func TestRebootErasesTemporaryData(t *testing.T) {
	t.Setenv("TMPDIR", "/tmp") // the node's data must be where a reboot erases it
	t.Setenv("GOTMPDIR", "")
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		n.whileDown("rm -r data")
		n.stopAgent()
		store := &revision.Store{Path: n.dir + "/" + storeFile}
		records, err := store.Load(n.cfg.Parser)
		testkit.Must(t, err)
		if got := records["db"].StoppedBoot; got != datacheck.BootID() {
			t.Errorf("got the boot %q, want the present one", got)
		}
		records["db"].StoppedBoot = "an earlier boot"
		testkit.Must(t, store.Save(records))

		n.startAgent(n.cfg)
		n.write(n.workload("db"))
		time.Sleep(time.Second)
		if n.holdsPods() {
			t.Errorf("got %+v, want it started", n.Applications()[0])
		}
	})
}

func TestHoldForMissingDataOutlastsAnUndo(t *testing.T) {
	for name, release := range map[string]func(*holdNode){
		"the data returns":  func(n *holdNode) { testkit.Must(n.t, os.Rename(n.dir+"/new/table", n.dir+"/data/table")) },
		"a path with data":  func(n *holdNode) { n.write(n.workload("db", "/data}", "/new}")) },
		"the data given up": func(n *holdNode) { testkit.Must(n.t, n.StartWithoutData(n.t.Context(), "db")) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startHoldNode(t)
				n.cfg.Rescan = func(context.Context) error { return nil }
				problems := n.watchProblems()
				n.whileDown("mkdir new; mv data/* new")
				n.write(n.workload("db", "/data}", "/typo}"))
				time.Sleep(time.Second)

				n.stopAgent()
				n.startAgent(n.cfg)
				n.write(n.workload("db"))
				time.Sleep(2 * downTimeout)
				if app := n.Applications()[0]; !n.holdsPods() || app.State != string(revision.Held) {
					t.Fatalf("after the undo: got %+v, want it held", app)
				}

				release(n)
				time.Sleep(2 * searchInterval)
				if n.holdsPods() || strings.Contains(problems(), "emptied") {
					t.Errorf("got %+v with the problems %s, want it started without a warning", n.Applications()[0], problems())
				}
			})
		})
	}
}

func TestLateDirectoryStartsTheApplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		n.whileDown("mv data unmounted")
		n.write(n.workload("db"))
		time.Sleep(2 * downTimeout)
		if !n.holdsPods() {
			t.Error("the pod may start without its directory")
		}
		testkit.Must(t, os.Rename(n.dir+"/unmounted", n.dir+"/data"))
		time.Sleep(2 * searchInterval)
		if n.holdsPods() {
			t.Error("the pod is still held although its directory is back")
		}
	})
}

func TestStartOnAnEmptiedDirectoryWarns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		problems := n.watchProblems()
		n.whileDown("rm data/*")
		n.write(n.workload("db"))
		time.Sleep(time.Second)
		const warning = "/data, which was emptied while it was stopped"
		if n.holdsPods() || !strings.Contains(problems(), warning) {
			t.Errorf("got held %t with the problems %s, want a start with a warning", n.holdsPods(), problems())
		}
		time.Sleep(26 * time.Hour)
		if strings.Contains(problems(), warning) {
			t.Error("the warning outlasts a day")
		}
	})
}

func TestWaitForAnEditIsNoHoldForData(t *testing.T) {
	a := running(t, "shop=Deployment/web@v1").apps["shop"]
	a.forward = &check{isDownloading: true, running: make(chan attempt)}
	claim := poddata.Claim("default", "db")
	a.NoteStop(datastate.Found{claim: 1}, "")
	a.noteMissed([]datastate.Gone{{Data: claim, Erased: true}})
	if a.Data[claim].State != datastate.Stopped {
		t.Error("an owner who starts over with a new image is held after its download")
	}
}
