package apps

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A stateful application has two more volumes, which the owner moves from disk to disk together. They are real
// directories.

func movedVolumes() []string { return []string{"rows", "uploads"} }

func (a *simApp) diskDir(disk int, volume string) string {
	return a.dir(filepath.Join("disks", fmt.Sprint(disk), volume))
}

// resetDisks leaves only the first disk. All histories use the same paths, so that they share their parsed documents.
func (a *simApp) resetDisks() {
	testkit.Must(a.w.t, os.RemoveAll(a.dir("disks")))
	testkit.Must(a.w.t, os.RemoveAll(a.dir(missing)))
	for _, volume := range movedVolumes() {
		testkit.WriteFile(a.w.t, a.diskDir(0, volume)+"/table", "")
	}
}

func movedDirsOf(spec *v1.PodSpec) (dirs []string) {
	for _, v := range spec.Volumes {
		if slices.Contains(movedVolumes(), v.Name) {
			dirs = append(dirs, v.HostPath.Path)
		}
	}
	return dirs
}

// write stores a record in both volumes of the pod that serves, if there is one.
func (a *simApp) write() {
	if p := a.serving(); p != nil {
		a.writeFrom(p)
	}
}

// writeFrom appends a record, which is one byte, to the table in both volumes of a pod.
func (a *simApp) writeFrom(p *simPod) {
	a.writes++
	for _, dir := range movedDirsOf(&p.Spec) {
		testkit.WriteFile(a.w.t, dir+"/table", strings.Repeat("r", a.writes))
	}
}

// exit lets the program write what it has in memory, as Redis does when it stops.
func (a *simApp) exit() {
	switch {
	case a.writesAtExit:
		a.write()
	case a.story["saves-at-exit"] != "" && a.serving() != nil:
		a.writeFile(a.story["saves-at-exit"])
	}
}

// checkHasRecords checks a pod that starts. This is the aim of the rule for data.
func (a *simApp) checkHasRecords(p *simPod) {
	for _, dir := range movedDirsOf(&p.Spec) {
		table, err := os.ReadFile(dir + "/table")
		a.require(err == nil && len(table) == a.writes, "no program runs without a write that it had")
	}
}

// copyBeforeEdit copies both volumes while the program runs, and then edits the files. The history decides the rest.
func (a *simApp) copyBeforeEdit() {
	if !a.stateful || !a.settles() {
		return
	}
	a.disks++
	testkit.Must(a.w.t, os.CopyFS(a.diskDir(a.disks, ""), os.DirFS(a.diskDir(a.files.disk, ""))))
	if a.w.chance(2) {
		a.write()
	}
	a.edit(func(f *files) { f.disk = a.disks; f.command = oneOf(a.w, right, right, wrong) })
}

// insist repeats a command that the death of the agent has interrupted.
func (a *simApp) insist(command string) {
	if !a.run(command) {
		a.w.pass(tick)
		a.require(a.run(command), "a command succeeds at its second attempt")
	}
}

// move moves both volumes in one of two ways, if the application is at rest.
func (a *simApp) move(how func(a *simApp, disk int)) {
	if !a.stateful || !a.settles() {
		return
	}
	a.disks++
	a.write()
	how(a, a.disks)

	hasMoved := func() bool {
		p := a.serving()
		return a.state() == revision.Good && p != nil && movedDirsOf(&p.Spec)[0] == a.diskDir(a.disks, movedVolumes()[0])
	}
	a.require(a.w.await(3*time.Minute, hasMoved), "one stop and one start complete a move")
	a.previousFiles = a.files
}

// copyAsPrinted edits the files first, and follows the remedy.
func (a *simApp) copyAsPrinted(disk int) {
	w := a.w
	hasTypo := w.chance(3)
	a.edit(func(f *files) {
		f.disk = disk
		if hasTypo {
			f.tagSuffix = "-typo"
		}
	})
	w.pass(15 * time.Second)

	if hasTypo {
		namesImage := func(p health.Problem) bool {
			return p.Object.Name == a.name && strings.Contains(string(p.Hint), "before you copy any data")
		}
		a.require(w.await(time.Minute, func() bool { return slices.ContainsFunc(w.agent.held, namesImage) }), "a mistyped image is reported before the copy")
	}

	// The owner begins to copy while the application runs.
	for _, volume := range movedVolumes()[:w.rand.IntN(3)] {
		testkit.WriteFile(w.t, a.diskDir(disk, volume)+"/table", "")
	}
	oneOf(w, func() {}, w.restartAgent, w.reboot, func() { a.pods = nil })()
	w.pass(30 * time.Second)
	a.write()

	if hasTypo {
		err := a.call("start --move-data", func(ctx context.Context, c *Controller) error { return w.moveData(ctx, c, a.name, false, 0) })
		a.require(err != nil && a.record.Mode == "", "no application is stopped for a copy that would not release its edit")
		a.edit(func(f *files) { f.tagSuffix = "" })
		w.pass(30 * time.Second)
	}
	a.followCopyRemedy()
}

// advisesMove reports whether a remedy has the command that moves the application's data.
func (a *simApp) advisesMove() bool {
	return slices.ContainsFunc(a.w.agent.held, func(p health.Problem) bool {
		return p.Object.Name == a.name && strings.Contains(string(p.Hint), "--move-data")
	})
}

// followCopyRemedy runs the printed command. If the agent dies, it repeats that.
func (a *simApp) followCopyRemedy() {
	a.require(a.w.await(time.Minute, a.advisesMove), "a move is held while the old pod runs")
	overwrite := a.advisesOverwrite()
	a.isPausedByOwner = false
	move := func() error {
		return a.call("start --move-data", func(ctx context.Context, c *Controller) error { return a.w.moveData(ctx, c, a.name, overwrite, 0) })
	}
	if move() != nil {
		a.w.pass(tick)
		err := move()
		a.require(err == nil || strings.Contains(err.Error(), "no edit is waiting"), "a move succeeds at its second attempt")
	}
}

func (a *simApp) advisesOverwrite() bool {
	return slices.ContainsFunc(a.w.agent.held, func(p health.Problem) bool {
		return p.Object.Name == a.name && strings.Contains(string(p.Hint), "--overwrite")
	})
}

var errCommandKilled = errors.New("the command was killed")

// moveData stands in for package datamove. If limit is not 0, the command dies after that many copies. The trash of
// a directory is DIR.trash. The caller has not locked the world.
func (w *world) moveData(ctx context.Context, c *Controller, name string, overwrite bool, limit int) error {
	if _, err := c.PlanMove(ctx, name, overwrite); err != nil {
		return err
	}
	dirOf := func(l poddata.Location) string {
		dir, _ := l.HostPath()
		if claim, _, isClaim := l.Claim(); isClaim {
			w.host.provision(&v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: claim.Namespace, Name: claim.Name}})
			dir = w.host.claimDir(claim.Name)
		}
		return dir
	}
	// namesIn omits the directory except.
	namesIn := func(dir, except string) []string {
		names, _ := filepath.Glob(dir + "/*")
		return slices.DeleteFunc(names, func(name string) bool { return name == except })
	}

	moves, err := c.BeginMove(ctx, name)
	if err != nil {
		return err
	}
	for i, m := range moves {
		if i > 0 && i == limit {
			return errCommandKilled
		}
		if m.Done {
			continue
		}
		from, to := dirOf(m.From), dirOf(m.To)
		testkit.Must(w.t, os.MkdirAll(to, 0o755))
		for _, old := range namesIn(to, from) {
			if !m.Replace {
				return fmt.Errorf("%s already has files", m.To)
			}
			testkit.Must(w.t, os.RemoveAll(filepath.Join(to+".trash", filepath.Base(old))))
			testkit.Must(w.t, os.MkdirAll(to+".trash", 0o755))
			testkit.Must(w.t, os.Rename(old, filepath.Join(to+".trash", filepath.Base(old))))
		}
		for _, file := range namesIn(from, to) {
			testkit.Must(w.t, exec.CommandContext(w.t.Context(), "cp", "-a", file, to).Run())
		}
		if err := c.NoteCopy(ctx, name, m.To); err != nil {
			return err
		}
	}
	return c.Start(ctx, name)
}

// TestRollbackOfMove corrects an edit that has moved the data and failed, after the old revision has written more.
func TestRollbackOfMove(t *testing.T) {
	for name, policy := range map[string]rollout.Policy{"automatic": rollout.Always, "manual": rollout.Never} {
		t.Run(name, func(t *testing.T) {
			simulateMove(t, policy, (*simApp).copyAfterRollback)
		})
	}
}

// TestMoveAfterUndo makes a move again whose first attempt was rolled back and undone.
func TestMoveAfterUndo(t *testing.T) {
	simulateMove(t, rollout.Always, func(a *simApp, disk int) {
		w, oldDisk := a.w, a.files.disk
		a.edit(func(f *files) { f.disk = disk; f.command = wrong })
		a.followCopyRemedy()
		w.pass(longPause)
		a.require(a.state() == revision.RolledBack, "the move is rolled back")
		a.edit(func(f *files) { f.disk = oldDisk; f.command = right })
		w.pass(longPause)
		a.write()

		a.edit(func(f *files) { f.disk = disk })
		w.pass(30 * time.Second)
		a.require(a.state() == revision.Held, "the copy from the first attempt releases no edit")
		a.followCopyRemedy()
	})
}

// TestUndoOfMove undoes a move whose revision has served, and follows the remedy.
func TestUndoOfMove(t *testing.T) {
	whileStopped := func(script string) func(*simApp, int) {
		return func(a *simApp, disk int) {
			a.insist("stop")
			for _, volume := range movedVolumes() {
				cmd := exec.CommandContext(a.w.t.Context(), "sh", "-c", `mkdir -p "$1" && `+script, a.diskDir(0, volume), a.diskDir(disk, volume))
				testkit.Must(a.w.t, cmd.Run())
			}
			a.edit(func(f *files) { f.disk = disk })
			a.insist("start")
		}
	}
	for name, tc := range map[string]struct {
		move  func(*simApp, int)
		after time.Duration
	}{
		"the remedy":       {(*simApp).copyAsPrinted, longPause},
		"cp":               {whileStopped(`cp -a "$0/." "$1"`), longPause},
		"mv":               {whileStopped(`mv "$0"/* "$1"`), longPause},
		"during its trial": {whileStopped(`cp -a "$0/." "$1"`), 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simulateMove(t, rollout.IfSafe, func(a *simApp, disk int) {
				w := a.w
				tc.move(a, disk)
				w.pass(tc.after)
				a.require(!w.triggers.Has(leftBehind), "a complete move causes no warning")
				w.restartAgent()

				for _, next := range []int{0, disk} {
					a.write()
					a.edit(func(f *files) { f.disk = next })
					w.pass(15 * time.Second)
					a.require(a.state() == revision.Held, "the undo of a move is held")
					a.write()
					a.followCopyRemedy()
					w.pass(longPause)
					a.require(a.state() == revision.Good, "the remedy releases the undo")
				}
			})
		})
	}
}

// TestMoveWithAnotherHold moves the data in an edit that the API rejects at first.
func TestMoveWithAnotherHold(t *testing.T) {
	simulateMove(t, rollout.IfSafe, func(a *simApp, disk int) {
		w := a.w
		w.agent.cfg.Checks.DryRun = func(_ context.Context, edits []manifest.Edit) ([]applier.Rejection, error) {
			d := edits[0].New
			return []applier.Rejection{{Key: d.Key, Problems: []manifest.Problem{d.Problem(manifest.ReasonNotApplied, "", "invalid value", "correct it")}}}, nil
		}
		a.edit(func(f *files) { f.disk = disk })
		w.pass(30 * time.Second)
		a.require(w.triggers.Has(onEmptyDir) && !a.advisesMove(), "no copy is advised while it would not release the edit")

		w.restartAgent() // with an API that accepts the edit
		a.followCopyRemedy()
	})
}

// simulateMove runs a history that has only one move.
func simulateMove(t *testing.T, policy rollout.Policy, how func(a *simApp, disk int)) {
	t.Helper()
	s := newSimulation(t)
	synctest.Test(t, func(t *testing.T) {
		w := s.newWorld(t, rand.New(rand.NewPCG(1, 1)))
		a := w.apps[0]
		a.stateful, a.policy = true, policy
		a.writesAtStart, a.writesAtExit = false, false
		defer w.lock()()
		defer w.killAgent()
		w.startAgent()
		w.pass(80 * time.Second)
		a.move(how)
		a.require(a.disks == 1, "the application is at rest before the move")
	})
}

// copyAfterRollback follows the remedy for an edit that crashes, and again for its correction.
func (a *simApp) copyAfterRollback(disk int) {
	w := a.w
	a.edit(func(f *files) { f.disk = disk; f.command = wrong })
	a.followCopyRemedy()
	w.pass(longPause)
	if a.policy == rollout.Never {
		a.rollBack(0)
		w.pass(time.Minute)
	}
	a.require(a.state() == revision.RolledBack && a.serving() != nil, "the old revision serves after a rollback")
	a.write()
	w.restartAgent()
	w.pass(longPause)

	a.edit(func(f *files) { f.command = right })
	w.pass(30 * time.Second)
	a.require(a.state() == revision.Held, "a move that was rolled back needs a new copy")
	a.write()
	a.followCopyRemedy()
}

// renameWhileStopped moves the directories first, and starts the application before its files are right.
func (a *simApp) renameWhileStopped(disk int) {
	w := a.w
	a.insist(oneOf(w, "stop", "stop main"))
	testkit.Must(w.t, os.Rename(a.diskDir(a.files.disk, ""), a.diskDir(disk, "")))

	oneOf(w,
		func() {},
		func() { a.invalid = true; a.edit(func(f *files) { f.disk = disk }) },
		func() { a.edit(func(f *files) { f.disk = -disk }) },
		func() { a.edit(func(f *files) { f.disk = disk; f.tagSuffix = "-typo" }) },
	)()
	a.run(oneOf(w, "start", "start main"))
	oneOf(w, func() {}, w.restartAgent)()
	w.pass(30 * time.Second)
	a.require(len(a.pods) == 0, "the old revision does not start without its data")
	a.require(a.record.Mode != "" || a.state() == revision.Held, "an application that awaits its data is held")

	a.invalid = false
	a.edit(func(f *files) { f.disk = disk; f.tagSuffix = "" })
	if a.record.Mode != "" {
		a.insist("start")
	}
}

// workloadCommand returns the method for "stop" or "start" of the main Deployment or the worker.
func (a *simApp) workloadCommand(command string) func(*Controller, context.Context, string) error {
	verb, role, _ := strings.Cut(command, " ")
	workload := health.Object{Kind: "Deployment", Namespace: "default", Name: a.name}
	if role == "worker" {
		workload.Name += workerSuffix
	}
	return func(c *Controller, ctx context.Context, name string) error {
		if verb == "stop" {
			return c.StopWorkload(ctx, name, workload)
		}
		return c.StartWorkload(ctx, name, workload)
	}
}

// cycleWorkload stops one workload and starts it again. The other workload and the owner's pause are unaffected.
func (a *simApp) cycleWorkload() {
	if a.w.chance(2) {
		a.run("pause")
	}
	role := oneOf(a.w, "main", "worker")
	exists := func() bool { return (role == "main" && a.deployment != nil) || (role == "worker" && a.worker != nil) }
	if !a.run("stop " + role) {
		return
	}
	a.w.pass(3 * tick)
	a.require(!exists(), "a stopped workload is not created again")

	agent := a.w.agent
	if a.run("start "+role) && a.record.Mode != "" {
		a.w.pass(3 * tick)
		a.require(exists() || a.w.agent != agent, "a workload starts during a pause")
	}
}
