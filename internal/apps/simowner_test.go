package apps

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// An event is something that the owner does to an application, or that happens to it.
type event struct {
	name   string
	weight int
	do     func(*simApp)
}

func events() []event {
	edit := func(change func(*files)) func(*simApp) { return func(a *simApp) { a.edit(change) } }
	command := func(name string) func(*simApp) { return func(a *simApp) { a.run(name) } }
	return []event{
		{"good edit", 6, edit(func(f *files) { f.version++; f.correct() })},
		{"unrelated edit", 2, edit(func(f *files) { f.version++ })},
		{"crashing edit", 4, edit(func(f *files) { f.command = wrong })},
		{"mistyped image", 2, edit(func(f *files) { f.tagSuffix = "-typo" })},
		{"mistyped setting", 3, edit(func(f *files) { f.mode = wrong })},
		{"unknown RuntimeClass", 1, edit(func(f *files) { f.runtimeClass = "runtimeClassName: sandbox," })},
		{"another selector for a while", 1, (*simApp).changeSelector},
		{"correction", 3, edit((*files).correct)},
		{"undone edit", 2, func(a *simApp) { a.edit(func(f *files) { *f = a.previousFiles }) }},
		{"invalid file comes or goes", 1, func(a *simApp) { a.invalid = !a.invalid; a.w.scan() }},
		{"files are absent", 2, (*simApp).removeFilesBriefly},
		{"typo takes effect late", 1, (*simApp).mistypeUnnoticed},

		{"write", 4, (*simApp).write},
		{"switch to other data", 1, edit(func(f *files) { f.volume = unrelated })},
		{"mistyped directory", 1, edit(func(f *files) { f.volume = missing })},
		{"volume becomes an emptyDir", 1, edit(func(f *files) { f.volume = temporary })},
		{"mistyped mountPath", 2, edit(func(f *files) { f.mountPath = "/date" })},
		{"mistyped mountPath and directory", 2, edit(func(f *files) { f.mountPath, f.volume = "/date", missing })},
		{"both volumes are copied", 2, func(a *simApp) { a.move((*simApp).copyAsPrinted) }},
		{"both volumes are renamed", 2, func(a *simApp) { a.move((*simApp).renameWhileStopped) }},
		{"both volumes are copied before the edit", 3, (*simApp).copyBeforeEdit},
		{"the last move is undone", 3, edit(func(f *files) { f.disk = max(f.disk-1, 0) })},
		{"stop and start", 2, func(a *simApp) { a.run("stop"); a.run("start") }},
		{"no replica for a while", 2, (*simApp).returnFromZero},
		{"port of the other application", 1, (*simApp).takePort},
		{"ports are swapped", 1, (*simApp).swapPorts},

		{"good build", 2, func(a *simApp) { a.publish(false) }},
		{"broken build", 1, func(a *simApp) { a.publish(true) }},
		{"update to a new build", 4, func(a *simApp) { a.publish(a.w.chance(2)); a.run("update") }},
		{"registry goes or comes", 1, func(a *simApp) { a.w.registryDown = !a.w.registryDown }},
		{"images are lost", 1, (*simApp).loseImages},

		{"update", 1, command("update")},
		{"update all", 3, command("update all")},
		{"restart", 3, command("restart")},
		{"stop", 2, (*simApp).stop},
		{"start", 3, command("start")},
		{"stop one workload", 1, func(a *simApp) { a.run(oneOf(a.w, "stop main", "stop worker")) }},
		{"start one workload", 2, func(a *simApp) { a.run(oneOf(a.w, "start main", "start worker")) }},
		{"stop and start one workload", 1, (*simApp).cycleWorkload},
		{"pause", 1, command("pause")},
		{"resume", 2, command("resume")},
		{"rollback", 5, func(a *simApp) { a.rollBack(0) }},
		{"rollback to a number", 1, func(a *simApp) { a.rollBack(1 + a.w.rand.IntN(3)) }},
		{"pause and scale to zero", 1, (*simApp).scaleToZero},
		{"pause, patch the setting and resume", 1, (*simApp).patchSetting},
		{"kubectl rollout restart", 2, (*simApp).restartWithKubectl},
		{"kubectl delete pod", 2, func(a *simApp) { a.pods = nil }},

		{"agent is about to be killed", 3, func(a *simApp) { a.w.planKill() }},
		{"reboot", 1, func(a *simApp) { a.w.reboot() }},
	}
}

func (a *simApp) edit(change func(*files)) {
	before := a.files
	change(&a.files)
	a.previousFiles = before
	a.w.scan()
}

// call sends a command to the agent, and lets time pass until it returns.
func (a *simApp) call(command string, send func(context.Context, *Controller) error) error {
	w, agent := a.w, a.w.agent
	ctx, cancel := context.WithCancel(w.t.Context())
	defer cancel()
	a.command = command
	defer func() { a.command = "" }()

	result := make(chan error, 1)
	go func() { result <- send(ctx, agent.Controller) }()
	w.unlocked(synctest.Wait)
	a.require(w.await(time.Minute, func() bool { return len(result) > 0 || w.agent != agent }), "a command returns")
	cancel()

	var err error
	w.unlocked(func() { err = <-result })
	if agent.writesLeft == 0 {
		err = errKilled
	}
	a.logf("holdfast %s: %v", command, err)
	return err
}

// run runs a command of holdfast, and reports whether it has succeeded.
func (a *simApp) run(command string) bool {
	update := func(c *Controller, ctx context.Context, name string) error {
		_, err := c.UpdateImages(ctx, name, control.UpdateOptions{SkipRolledBack: command == "update all"})
		return err
	}
	method := map[string]func(*Controller, context.Context, string) error{
		"update": update, "update all": update, "restart": (*Controller).Restart,
		"stop": (*Controller).Stop, "start": (*Controller).Start, "pause": (*Controller).Pause, "resume": (*Controller).Resume,
	}[command]
	if method == nil {
		method = a.workloadCommand(command)
	}

	a.isPausedByOwner = a.isPausedByOwner && command != "start" && command != "resume"
	err := a.call(command, func(ctx context.Context, c *Controller) error { return method(c, ctx, a.name) })
	a.isPausedByOwner = a.isPausedByOwner || (command == "pause" && err == nil)
	return err == nil
}

func (a *simApp) rollBack(number int) {
	want := a.beforeChange
	isHeld := a.state() == revision.Held && a.record.Phase == revision.Good
	var got int
	err := a.call("rollback", func(ctx context.Context, c *Controller) (err error) {
		got, err = c.RollBack(ctx, a.name, number)
		return err
	})
	if err == nil && number == 0 {
		a.require(!isHeld, "a rollback during a hold does not leave the good revision")
		a.require(want != nil && got == want.Number, "a rollback undoes the last change")
	}
}

func (a *simApp) stop() {
	before := a.record.Mode
	if a.w.chance(3) {
		a.w.planKill()
	}
	if a.run("stop") {
		a.require(a.deployment == nil && a.worker == nil && a.record.Mode == revision.Stopped, "a stop removes the workloads, and is saved")
	}
	a.require(a.record.Mode == before || a.record.Mode == revision.Stopped, "a crash during a stop leaves no pause")
}

func (a *simApp) scaleToZero() {
	if a.run("pause") && a.deployment != nil {
		a.patch(`{"spec":{"replicas":0}}`)
	}
}

// patchSetting runs a pod with a setting from kubectl, for the time of a pause.
func (a *simApp) patchSetting() {
	const patched = "maintenance"
	w := a.w
	w.pass(15 * time.Second)
	if a.state() != revision.Good || a.serving() == nil || a.files.mode == wrong || !w.restartOnChange || w.agent.writesLeft >= 0 {
		return
	}
	a.run("pause")
	w.pass(tick)
	a.config = a.config.DeepCopy()
	a.config.Data["MODE"] = patched
	a.pods = nil
	w.pass(10 * time.Second)
	a.run(oneOf(w, "resume", "start"))
	w.pass(30 * time.Second)
	a.require(a.serving() != nil && a.serving().mode != patched, "after a pause, the pods run the settings of the files")
}

func (a *simApp) restartWithKubectl() {
	if a.deployment != nil {
		a.patch(fmt.Sprintf(`{"spec":{"template":{"metadata":{"annotations":{%q:%q}}}}}`, pinning.RestartedAtAnnotation, time.Now().Format(time.RFC3339Nano)))
	}
}

func (a *simApp) removeFilesBriefly() {
	a.absent = true
	a.w.scan()
	a.w.pass(20 * time.Second)
	a.absent = false
	a.w.scan()
}

// mistypeUnnoticed lets a wrong setting pass its trial, if it replaces no pod, and then crash the next pod.
func (a *simApp) mistypeUnnoticed() {
	a.edit(func(f *files) { f.mode = wrong })
	a.w.pass(80 * time.Second)
	a.pods = nil
	a.w.pass(80 * time.Second)
}

// loseImages is a restore on a new disk, after the registry has deleted the old builds. The next boot has no registry.
func (a *simApp) loseImages() {
	w := a.w
	w.pass(15 * time.Second)
	if a.state() != revision.Good || a.serving() == nil || a.files.mode == wrong || w.registryDown {
		return
	}
	for _, image := range a.images {
		image.local = false
		image.deleted = true
	}
	a.localTag = nil
	a.publish(false)
	w.reboot()
	w.pass(30 * time.Second)
	a.checkRecordNamesWhatRuns()

	w.registryDown = true
	w.reboot()
	w.pass(5 * time.Second)
	a.require(a.serving() != nil, "what ran before a reboot runs after it")
	w.registryDown = false
}

var remedyPattern = regexp.MustCompile(`"holdfast (update|rollback) |annotation holdfast.dev/(retry)`)

// followRemedy does one of the things that "holdfast status" advises, the least tried first.
func (a *simApp) followRemedy(tried map[string]int) {
	if a.advisesMove() {
		a.followCopyRemedy()
		return
	}

	var remedies []string
	for _, p := range a.w.agent.problems {
		if p.Object.Name == a.name {
			a.logf("status: %s: %s", p.Message, p.Hint)
			for _, match := range remedyPattern.FindAllStringSubmatch(string(p.Hint), -1) {
				remedies = append(remedies, match[1]+match[2])
			}
		}
	}
	if image := a.image(a.digestOf(a.record.Active)); image != nil && image.broken {
		remedies = append(remedies, "update") // no file can correct an image
	}
	if len(remedies) == 0 {
		return
	}

	remedy := slices.MinFunc(remedies, func(x, y string) int { return tried[x] - tried[y] })
	tried[remedy]++
	switch remedy {
	case "retry":
		a.edit(func(f *files) { f.retry++ })
	case "rollback":
		a.rollBack(0)
	default:
		a.run(remedy)
	}
}

// repair corrects the files and the image, and then follows the remedies until the application serves.
func (a *simApp) repair() {
	a.logf("the owner repairs it")
	if a.newest().broken {
		a.publish(false)
	}
	if a.w.portsEdited {
		a.ownPort += 10 // the other application may have the former port, and is repaired separately
	}
	a.invalid = false
	a.edit((*files).correct)
	if command := map[revision.State]string{revision.Paused: "resume", revision.Stopped: "start"}[a.state()]; command != "" {
		a.run(command)
	}

	works := func() bool {
		return a.serving() != nil && len(a.pods) == 1 && (a.state() == revision.Good || a.state() == revision.RolledBack)
	}
	tried := map[string]int{}
	for range 6 {
		a.w.pass(15 * time.Second)
		// A container may be in its longest backoff.
		a.w.await(6*time.Minute, works)
		if works() {
			a.checkRecordNamesWhatRuns()
			break
		}
		a.followRemedy(tried)
	}
	a.require(works(), "once the files are right and the remedies are followed, the application serves")
}
