package backupmodel

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// A node is Holdfast on a generated host, with containers or without.
type node interface {
	// deploy applies the applications, whose files exist, and binds their claims.
	deploy(apps []*app)
	// down stops the node, and uninstall also removes what it has outside the host's directory.
	down()
	uninstall()
	// start starts the node as the output of a restore says, and checks that its pods see the host's files.
	start(output string)
	// recoverFromKill does to a stopped node what completes or discards an interrupted restore.
	recoverFromKill()
}

// backUp deploys the applications and backs the node up. It then deploys the late applications.
func (h *host) backUp() (backup command, saved tree) {
	h.deploy(func(a *app) bool { return !a.isLate })
	saved = h.scan()
	backup = h.source.backUp(h)
	if after := h.scan(); !after.same(saved) {
		h.t.Fatalf("the backup has changed the host:%s", after.describe(saved))
	}

	for _, it := range h.items {
		it.startsEmpty = false
	}
	h.deploy(func(a *app) bool { return a.isLate })
	return backup, saved
}

func (h *host) deploy(isSelected func(*app) bool) {
	items := filter(h.items, func(it *item) bool { return isSelected(it.app) })
	h.write(items)
	h.node.deploy(filter(h.apps, func(a *app) bool { return isSelected(a) && a.manifest != nil }))
	h.write(filter(items, (*item).isClaim))
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}

// writeAll changes every item that exists.
func (h *host) writeAll() {
	present := h.scan()
	h.write(filter(h.items, func(it *item) bool {
		_, exists := present[it.path]
		return exists
	}))
}

// restoreClaims restores some of the volumes by their names.
func (h *host) restoreClaims(backup command, saved tree) {
	h.writeAll()
	r := &restore{host: h, saved: saved, before: h.scan(), overwrites: true}
	var names []string
	for _, it := range h.items {
		if it.kind == volume && r.inBackup(it) && !slices.Contains(names, it.name) && h.chance(0.3) {
			names = append(names, it.name)
			backup = backup.with("--claim", it.name)
		}
	}
	if len(names) == 0 {
		return
	}

	r.title, r.rule = "restore --claim", r.ofClaims(names)
	r.check(r.execute(backup.with("--overwrite")))
	if h.chance(0.5) {
		r.undo()
	}
}

// restoreNode restores the node after its owner has lost some files, and starts it.
func (h *host) restoreNode(backup command, saved tree) {
	h.writeAll()
	h.node.down()
	r := &restore{host: h, saved: saved, overwrites: h.chance(0.5)}
	isKilled := h.chance(0.5)
	// A pod that starts after the kill would find a lost directory missing, and the runtime would create it.
	recovers := isKilled && h.chance(0.5)
	for _, it := range h.items {
		hasInnerItem := slices.ContainsFunc(h.items, func(other *item) bool { return fspath.Below(other.path, it.path) })
		if !recovers && r.inBackup(it) && !hasInnerItem && h.chance(0.2) {
			h.lose(it)
		}
	}

	r.before, r.rule = h.scan(), r.ofNode
	r.title = "restore " + r.conflictFlag()
	backup = backup.with(r.conflictFlag())
	if isKilled {
		r.kill(backup, recovers)
	}
	output := r.execute(backup)
	r.check(output)
	if !isKilled {
		r.undo()
	}
	h.node.start(output)
}

// restoreHost restores the node on a new host, and starts it.
func (h *host) restoreHost(backup command, saved tree) {
	h.writeAll()
	h.node.uninstall()
	r := &restore{host: h, saved: saved, isOnNewHost: true, disksSurvive: h.chance(0.5), overwrites: h.chance(0.3)}
	h.replace(r.disksSurvive)

	r.before, r.rule = h.scan(), r.ofNode
	r.title = fmt.Sprintf("restore %s on a new host (its disks survive: %t)", r.conflictFlag(), r.disksSurvive)
	backup = backup.with(r.conflictFlag())
	if h.chance(0.3) {
		r.kill(backup, false)
	}
	output := r.execute(backup)
	r.check(output)
	h.node.start(output)
}

func (r *restore) conflictFlag() string {
	if r.overwrites {
		return "--overwrite"
	}
	return "--keep-volumes"
}

// execute runs a restore, sometimes after a dry run, and returns its output.
func (r *restore) execute(backup command) string {
	backup.args = append([]string{"restore"}, backup.args...)
	if r.chance(0.3) {
		before := r.scan()
		r.mustRestore(backup.with("--dry-run"))
		if after := r.scan(); !after.same(before) {
			r.violation("the dry run has changed the host:%s\nfrom:%s", after.describe(before), before.describe(after))
		}
	}
	return r.mustRestore(backup)
}

// mustRestore returns the output of a restore. A stream is read only once, so it cannot give some of its volumes
// their hard links to the others. That restore must change nothing, and succeed with the remedy that it prints.
func (r *restore) mustRestore(c command) string {
	r.t.Helper()
	isOfSomeVolumes := slices.Contains(c.args, "--claim") || slices.Contains(c.args, "--application")
	if c.input == "" || !isOfSomeVolumes {
		return r.mustRun(c)
	}

	before := r.scan()
	stdout, stderr, err := r.run(c)
	r.logf("$ %s\n%s%s", strings.Join(c.args, " "), stdout, stderr)
	if err == nil || !strings.Contains(stderr, "save the backup to a file") {
		r.must(err)
		return stdout + stderr
	}
	if after := r.scan(); !after.same(before) {
		r.violation("it is rejected, but has changed the host:%s", after.describe(before))
	}

	file := filepath.Join(r.t.TempDir(), "node.tar.zst")
	r.must(os.WriteFile(file, []byte(c.input), 0o600))
	return r.mustRun(command{args: append(filter(c.args, func(arg string) bool { return arg != "-" }), file)})
}

// kill starts a restore, and kills it before one of its renames. The owner repeats the command afterwards.
func (r *restore) kill(backup command, recovers bool) {
	backup.args = append([]string{"restore"}, backup.args...)
	step := r.random.IntN(pick(r.host, []int{10, 50, 200}))
	r.title += fmt.Sprintf(", killed before rename %d", step)
	r.runUntil(backup, step)
	r.losesNothing()
	if recovers {
		r.node.recoverFromKill()
		r.leavesNoMixture()
	}
}

// undo undoes a restore, if it has replaced the data of a volume.
func (r *restore) undo() {
	if !slices.ContainsFunc(r.items, func(it *item) bool { return it.kind == volume && r.ofUndo(it) == restored }) {
		return
	}
	undo := &restore{host: r.host, title: "the undo of " + r.title, saved: r.before, before: r.scan(), rule: r.ofUndo}
	undo.check(r.holdfast("restore", "--undo"))
}

// startCommand returns the command in the last line of a restore's output.
func (h *host) startCommand(output string) string {
	_, command, found := strings.Cut(output, "Start it with: ")
	if !found {
		h.t.Fatalf("the restore prints no command to start the node:\n%s", output)
	}
	return command
}
