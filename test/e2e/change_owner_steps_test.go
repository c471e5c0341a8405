//go:build full

package e2e

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var flagOwnerSteps = flag.String("owner-steps", "", "comma-separated steps for TestOwner; default: all, in seeded order")

// TestOwner does what owners do to PostgreSQL, Redis and nginx, in seeded order. No orderly action may lose an
// acknowledged write, and "holdfast status" must describe what serves.
//
// The node has default settings, and the manifests (change_owner_apps_test.go) have no strategy, probe, request or
// annotation. The images are built from the host's packages, and their registry limits the bandwidth and the
// number of pulls. psql and redis-cli write numbered records throughout. After each step:
//
//   - each program runs with the expected setting, pod template and image;
//   - each database accepts writes, and has every record that it has acknowledged;
//   - "holdfast status" shows the state, revision and image digest of what serves, and no error but a rollback.
//
// To run the steps in another order, or only some of them:
//
//	sudo HOLDFAST_SEED=7 go test -tags full ./test/e2e -v -timeout 0 -run '^TestOwner$'
//	sudo go test -tags full ./test/e2e -v -run '^TestOwner$/charts' -owner-steps typo,reboot
//
// HOLDFAST_BINARY selects another build, such as an earlier release.
func TestOwner(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "nft")
	steps := ownerPlan(t)
	for layout, charts := range map[string][]string{"mixed": {"db", "site"}, "files": nil, "charts": {"db", "cache", "queue", "site"}} {
		t.Run(layout, func(t *testing.T) {
			t.Parallel()
			o := newOwner(t, charts...)
			var begun []string
			defer func() {
				if t.Failed() {
					t.Logf("replay it: go test -tags full ./test/e2e -v -timeout 0 -run '^TestOwner$/%s' -owner-steps %s", layout, strings.Join(begun, ","))
				}
			}()
			for _, s := range steps {
				begun = append(begun, s.name)
				o.perform(s)
				if o.followRemedies() > 0 {
					o.verify()
				}
			}
		})
	}
}

// ownerPlan returns the steps that the flag names, or all steps in seeded order.
func ownerPlan(t *testing.T) (plan []ownerStep) {
	t.Helper()
	all := ownerSteps()
	if *flagOwnerSteps == "" {
		rand.New(rand.NewPCG(testkit.Seed(t), 0)).Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		return all
	}
	for name := range strings.SplitSeq(*flagOwnerSteps, ",") {
		i := slices.IndexFunc(all, func(s ownerStep) bool { return s.name == name })
		if i < 0 {
			t.Fatalf("-owner-steps: unknown step %q", name)
		}
		plan = append(plan, all[i])
	}
	return plan
}

// ownerSteps returns all steps. Each begins and ends with applications that serve, so any order is possible.
func ownerSteps() []ownerStep {
	return append(basicOwnerSteps(), []ownerStep{
		{"edit-pod", (*owner).editPods},
		{"edit-tag", (*owner).editTags},
		{"edit-selector", (*owner).editSelectors},
		{"typo", (*owner).makeTypos},
		{"roll-back", (*owner).rollBackEdits},
		{"update", (*owner).updateImages},
		{"rename", (*owner).renameDeployments},
		{"rename-file", (*owner).renameFiles},
		{"rename-by-copy", (*owner).renameByCopy},
		{"export", (*owner).editExportedManifest},
		{"wait", (*owner).awaitTrials},

		{"restart-pod", (*owner).restartPods},
		{"rollout-restart", (*owner).restartRollouts},
		{"delete-deployment", (*owner).deleteDeployments},
		{"drain", (*owner).drainNode},
		{"scale", (*owner).scaleWithKubectl},
		{"scale-file", (*owner).scaleInFiles},
		{"second-replica", (*owner).addReplicas},
		{"stop-start", (*owner).stopAndStart},

		{"move-by-copy", (*owner).moveByCopy},
		{"move-by-rename", (*owner).moveByRename},

		{"slow-download", (*owner).addLargeApplication},
		{"rate-limit", (*owner).exceedRateLimit},

		{"backup", (*owner).backUpVolumes},
		{"restore-node", (*owner).copyOnRestoredNode},
		{"restart-agent", (*owner).restartNodeAgent},
		{"down-up", (*owner).downAndUp},
		{"reboot", (*owner).rebootInOrder},
	}...)
}

// followRemedies runs the holdfast commands that status recommends now, and returns their number.
func (o *owner) followRemedies() int {
	o.t.Helper()
	var commands []string
	for _, p := range o.problems() {
		first, _, _ := strings.Cut(string(p.Hint), "; or")
		for _, match := range remedyCommand.FindAllStringSubmatch(first, -1) {
			if command := match[1]; strings.HasPrefix(command, "holdfast ") && !slices.Contains(commands, command) {
				o.t.Logf("remedy of %s: %s", p.Code, command)
				commands = append(commands, command)
			}
		}
	}
	// The owner reads the logs before a repair removes their pods.
	for _, logs := range []bool{true, false} {
		for _, command := range commands {
			if strings.HasPrefix(command, "holdfast logs ") == logs {
				o.mustShell(command)
			}
		}
	}
	return len(commands)
}

// awaitOutcome waits until an application has come to rest in a state.
func (o *owner) awaitOutcome(a *ownerApp, state string) {
	o.t.Helper()
	o.poll(a.Name+" is "+state, func() error {
		if app := o.stateOf(a); app.State != state || app.Pending {
			return fmt.Errorf("got %+v", app)
		}
		return nil
	})
}

// withoutRestart checks that action leaves every container running.
func (o *owner) withoutRestart(action func()) {
	o.t.Helper()
	before := map[string]string{}
	for _, a := range o.apps {
		before[a.Name] = a.container
	}
	action()
	o.verify()
	for _, a := range o.apps {
		if a.container != before[a.Name] {
			o.t.Fatalf("%s has restarted", a.Name)
		}
	}
}

// revertFiles makes the files agree with what runs, which they do not after a rollback.
func (o *owner) revertFiles() {
	o.withoutRestart(func() { o.edit(func(*ownerApp) {}) })
}

func (o *owner) editPods() {
	o.expectNewContainers()
	o.edit(func(a *ownerApp) { a.Note = o.next() })
}

func (o *owner) editTags() {
	o.expectNewContainers()
	o.edit(func(a *ownerApp) {
		a.Tag = "v" + o.next()
		a.build = o.publish(a)
	})
}

// editSelectors changes an immutable field, which takes a remedy.
func (o *owner) editSelectors() {
	o.edit(func(a *ownerApp) { a.Label = a.Name + "-" + o.next() })
	for _, a := range o.apps {
		o.awaitOutcome(a, "Held")
		o.poll("status names the remedy", func() error {
			out, _ := o.try("status", o.nameOf(a)) // a held change is an error
			return containsAll(strings.Join(strings.Fields(out), " "), "delete the object")
		})
		o.kubectl("delete", "deployment/"+a.Deployment, "--wait=false")
	}
}

// makeTypos writes settings with which the programs exit. The node rolls them back by itself.
func (o *owner) makeTypos() {
	for _, a := range o.apps {
		values := a.appValues
		values.Setting = o.next() + "x"
		o.writeValues(a, values)
		a.rolledBack = true
	}
	for _, a := range o.apps {
		o.awaitOutcome(a, "RolledBack")
		o.poll(a.Name+" serves again", func() error { return o.checkServing(a) })
	}
	o.followRemedies()
}

// rollBackEdits undoes an edit that works.
func (o *owner) rollBackEdits() {
	before := map[string]appValues{}
	for _, a := range o.apps {
		before[a.Name] = a.appValues
	}
	o.editSettings()
	o.verify()
	o.replace(func(a *ownerApp) {
		o.holdfast("rollback", o.nameOf(a))
		a.appValues = before[a.Name]
		a.rolledBack = true
	})
}

// updateImages moves the tags. Neither an edited setting nor a restart follows them, but "holdfast update" does.
func (o *owner) updateImages() {
	builds := map[string]string{}
	for _, a := range o.apps {
		builds[a.Name] = o.publish(a)
	}
	o.editSettings()
	o.verify()
	o.restartApps()
	o.verify()

	o.holdfast("update")
	o.replace(func(a *ownerApp) { a.build = builds[a.Name] })
}

func (o *owner) renameDeployments() {
	o.edit(func(a *ownerApp) {
		a.Deployment = a.Name + "-" + o.next()
		a.Label = a.Deployment
	})
}

func (o *owner) renameFiles() {
	dir := filepath.Join(o.root, "manifests")
	o.withoutRestart(func() {
		for _, a := range o.apps {
			old := a.file
			a.file = a.Name + "-" + o.next() + ".yaml"
			if err := os.Rename(filepath.Join(dir, old), filepath.Join(dir, a.file)); err != nil {
				o.t.Fatal(err)
			}
		}
	})
}

// awaitTrials lets the applications become Good. All other steps follow each other without that delay.
func (o *owner) awaitTrials() {
	o.revertFiles()
	o.withoutRestart(func() { o.holdfast("wait") })
}

func (o *owner) restartPods() {
	o.replace(func(a *ownerApp) { o.holdfast("restart", "pod/"+o.podsOfApp(a.Label)[0].Name) })
}

func (o *owner) restartRollouts() {
	o.replace(func(a *ownerApp) { o.kubectl("rollout", "restart", "deployment/"+a.Deployment) })
}

// deleteDeployments relies on the node to create them again.
func (o *owner) deleteDeployments() {
	o.replace(func(a *ownerApp) { o.kubectl("delete", "deployment/"+a.Deployment, "--wait=false") })
}

func (o *owner) drainNode() {
	o.expectNewContainers()
	o.kubectl("drain", o.name)
	o.kubectl("uncordon", o.name)
}

// scaleWithKubectl scales up again while the old pod still stops. The node may revert the first command before
// it has any effect, so the container need not be replaced.
func (o *owner) scaleWithKubectl() {
	for _, a := range o.apps {
		o.kubectl("scale", "deployment/"+a.Deployment, "--replicas=0")
		o.kubectl("scale", "deployment/"+a.Deployment, "--replicas=1")
		o.kubectl("rollout", "status", "deployment/"+a.Deployment)
	}
}

func (o *owner) scaleInFiles() {
	o.edit(func(a *ownerApp) { a.ScaledDown = true })
	o.edit(func(a *ownerApp) {
		testkit.Until(o.t, a.Name+" is scaled down", func() bool { return len(o.podsOfApp(a.Label)) == 0 })
		a.ScaledDown = false
	})
}

func (o *owner) stopAndStart() {
	o.replace(func(a *ownerApp) {
		name := o.nameOf(a)
		o.holdfast("stop", name)
		o.awaitOutcome(a, "Stopped")
		if _, err := a.querySetting(); err == nil {
			o.t.Fatalf("%s is Stopped, but still serves", a.Name)
		}
		o.holdfast("start", name)
	})
}

// backUpVolumes freezes the databases in the middle of their writes. TestPostgresUnderLoad restores such a backup.
func (o *owner) backUpVolumes() {
	o.withoutRestart(func() { o.holdfast("backup", "--volumes", o.t.TempDir()) })
}

func (o *owner) restartNodeAgent() {
	o.withoutRestart(func() { o.holdfast("restart") })
}

func (o *owner) downAndUp() {
	o.expectNewContainers()
	o.holdfast("down")
	o.up()
}

// rebootInOrder does what systemd does: it stops the agent, and then sends SIGTERM to all processes of the pods.
func (o *owner) rebootInOrder() {
	o.expectNewContainers()
	in := o.openInstance()
	o.stopAgent()
	pids := cgroupPIDs(o.t, in)
	slices.Sort(pids)
	for _, pid := range slices.Compact(pids) { // cgroup v1 lists a process once for each controller
		_ = syscall.Kill(pid, syscall.SIGTERM) // it may have exited
	}
	o.poll("the pods' processes exit", func() error {
		if left := cgroupPIDs(o.t, in); len(left) > 0 {
			return fmt.Errorf("processes %v", left)
		}
		return nil
	})

	o.losePower()
	o.host.host.run(o.t, "nft flush ruleset; ip link delete "+in.Bridge())
	o.up()
}
