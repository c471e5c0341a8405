package backupmodel

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// An outcome is what a restore may do to an item. Where the manual permits several, they are combined with |.
type outcome int

const (
	unchanged outcome = 1 << iota
	restored          // it is as in the backup
	removed
	recreated // it is an empty directory with the owner and mode that it had at the backup
)

func (o outcome) String() string {
	var names []string
	for i, name := range []string{"unchanged", "restored", "removed", "recreated"} {
		if o&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, " or ")
}

// A restore is one command, with the state of the host at the backup and before the command.
type restore struct {
	*host
	title         string
	saved, before tree
	// rule returns what the command may do to an item.
	rule func(*item) outcome

	overwrites, isOnNewHost, disksSurvive bool
}

// inBackup says what a backup has. It has the volumes if the owner asks for them, and always the manifest directory,
// apart from the data that pods write there and the data that is excluded.
func (r *restore) inBackup(it *item) bool {
	if _, existed := r.saved[it.path]; !existed || r.source.isOfOtherNode {
		return false
	}
	isInManifestDir := fspath.Within(it.path, r.realManifests)
	switch it.kind {
	case manifest:
		return true
	case volume:
		return r.source.hasVolumes
	case plain:
		return isInManifestDir && (!isGitDir(it) || !r.source.omitsGit)
	case symlink:
		return isInManifestDir && !r.source.isOld
	default:
		return false
	}
}

// ofNode is the rule for the restore of a whole node.
func (r *restore) ofNode(it *item) outcome {
	switch it.kind {
	case manifest:
		return r.ofManifest(it)
	case plain:
		return r.ofPlainFiles(it)
	case symlink:
		return r.ofSymlink(it)
	default:
		return r.ofVolume(it)
	}
}

// ofManifest says that the manifests return to the backup. But a file behind a symlink or in a pod's volume is not the
// node's to replace, so it is only written if it is missing, or along with its volume.
func (r *restore) ofManifest(it *item) outcome {
	outer := r.around(it)
	switch {
	case outer != nil && r.ofVolume(outer) == restored:
		return restored
	case outer != nil && r.source.isOfOtherNode:
		return unchanged | removed // After a first restore of the other node's store, no record has the volume.
	case (outer != nil || it.isLinked) && !r.before.isVacant(it.path):
		return unchanged
	case r.inBackup(it):
		return restored
	default:
		return removed
	}
}

// ofPlainFiles says that the other files and directories of the manifest directory are filled if they are missing or
// empty. --overwrite replaces them, unless that would lose a name that the backup does not have.
func (r *restore) ofPlainFiles(it *item) outcome {
	losesNoName := r.saved.hasNamesOf(r.divide(r.before)[it])
	switch {
	case !r.inBackup(it), it.isFile && r.isBesideNewer(it):
		return unchanged
	case r.before.isVacant(it.path), r.overwrites && losesNoName:
		return restored
	default:
		return unchanged
	}
}

// isBesideNewer reports whether a missing file is in a directory in which another file stays newer than the backup.
// The two may be a database and its log.
func (r *restore) isBesideNewer(it *item) bool {
	return r.before.isVacant(it.path) && slices.ContainsFunc(r.items, func(other *item) bool {
		saved, before := r.saved[other.path], r.before[other.path]
		stays := other.kind == volume || (other.kind == plain && !r.overwrites)
		return other.isFile && stays && filepath.Dir(other.path) == filepath.Dir(it.path) &&
			saved.isRegular() && before.isRegular() && saved.Content != before.Content
	})
}

// ofSymlink says that a missing symlink returns, and that no other is touched.
func (r *restore) ofSymlink(it *item) outcome {
	if r.inBackup(it) && r.before.isVacant(it.path) {
		return restored
	}
	return unchanged
}

// ofVolume says that a volume is filled if it is missing or empty, and is replaced only with --overwrite.
func (r *restore) ofVolume(it *item) outcome {
	outer := r.around(it)
	switch {
	case !r.inBackup(it):
		return r.ofOmittedData(it)
	case r.overwrites:
		return restored
	case !r.before.isVacant(it.path):
		return unchanged
	case outer != nil && outer.kind == volume && !r.before.isVacant(outer.path):
		return restored | unchanged // It may be one tree with the outer volume, which has data.
	default:
		return restored
	}
}

// ofOmittedData says that data without a backup stays as it is. On a new host, a host directory that a pod writes is
// created so that the pod can write it. So is the hostPath of a PersistentVolume, but no volume in a pool.
func (r *restore) ofOmittedData(it *item) outcome {
	_, existed := r.saved[it.path]
	_, exists := r.before[it.path]
	isAmongManifests := it.isFile && it.kind == volume && fspath.Within(it.path, r.realManifests) && !r.source.isOfOtherNode
	if isAmongManifests && existed && !exists {
		return restored | unchanged // Every backup has a single file next to the manifests.
	}
	if !r.isOnNewHost || !existed || exists || it.isFile || (it.isClaim() && it.app.claims[strings.TrimPrefix(it.name, "default/")] == "") {
		return unchanged
	}
	isWritten := slices.Contains(it.app.mounts, mount{item: it})
	if isWritten && !it.isClaim() && it.subPath == "" && !it.isLinked && !r.source.isOld && !r.isOnNewDisk(it) {
		return recreated
	}
	return recreated | unchanged
}

// ofClaims returns the rule for --claim: it replaces the volumes that are named, and nothing outside them.
func (r *restore) ofClaims(names []string) func(*item) outcome {
	return func(it *item) outcome {
		outer := r.around(it)
		isInside := outer != nil && slices.Contains(names, outer.name)
		switch {
		case it.kind == volume && slices.Contains(names, it.name), it.kind == manifest && isInside:
			return restored
		case it.kind == volume && isInside:
			return restored | unchanged // It may be one tree with the outer volume.
		default:
			return unchanged
		}
	}
}

// ofApplication returns the rule for --application: it replaces what the application alone writes.
func (r *restore) ofApplication(a *app) func(*item) outcome {
	return func(it *item) outcome {
		if outer := r.around(it); it.kind == manifest && outer != nil {
			it = outer
		}
		if it.kind == volume && slices.Equal(r.writers(it, a), []*app{a}) {
			return restored
		}
		return unchanged
	}
}

// ofUndo is the rule for the undo of r, whose "backup" is the state before r. It brings back the data of the replaced
// volumes, and no manifest outside them.
func (r *restore) ofUndo(it *item) outcome {
	if outer := r.around(it); it.kind == manifest && outer != nil {
		it = outer
	}
	switch done := r.rule(it); {
	case done&restored == 0 || it.kind == manifest || it.kind == symlink:
		return unchanged
	case done == restored && it.kind == volume && !r.before.isVacant(it.path):
		return restored
	default:
		return restored | unchanged
	}
}

// check compares the host with the rules, after the command has succeeded with some output.
func (r *restore) check(output string) {
	after := r.scan()
	r.wantOutcomes(after, r.items, r.rule)
	r.touchesNothingElse(after)
	r.keepsHardLinks(after)
	r.losesNothing()
	r.bringsNothingExcluded()
	r.needsNoManualStep(output)
}

func (r *restore) violation(format string, args ...any) {
	r.t.Helper()
	r.logf("VIOLATION by %s: %s", r.title, fmt.Sprintf(format, args...))
	r.t.Fail()
}

// wantOutcomes checks that each of the items has an outcome that a rule permits.
func (r *restore) wantOutcomes(after tree, items []*item, rule func(*item) outcome) {
	saved, before, got := r.divide(r.saved), r.divide(r.before), r.divide(after)
	for _, it := range items {
		var actual outcome
		var want tree
		for _, possible := range []struct {
			outcome
			files tree
			is    func(tree, tree) bool
		}{
			{recreated, tree{it.path: r.saved[it.path]}, tree.equal},
			{removed, nil, tree.equal},
			{restored, saved[it], tree.equal},
			{unchanged, before[it], tree.same},
		} {
			if possible.is(got[it], possible.files) {
				actual |= possible.outcome
			}
			if rule(it)&possible.outcome != 0 {
				want = possible.files
			}
		}
		if actual&rule(it) == 0 {
			r.violation("%v must be %v, and is [%v]\nunexpected:%s\nmissing:%s", it, rule(it), actual, got[it].describe(want), want.describe(got[it]))
		}
	}
}

// touchesNothingElse checks the paths between the items. A restore may only add directories there.
func (r *restore) touchesNothingElse(after tree) {
	before, got := r.divide(r.before)[nil], r.divide(after)[nil]
	for path, f := range before {
		_, exists := got[path]
		isPrepared := r.isOnNewHost && f.isDir() // It may get the owner and mode that it had.
		if !exists || !isPrepared && !(tree{path: f}).same(tree{path: got[path]}) {
			r.violation("it has changed %s from %+v to %+v", path, f, got[path])
		}
	}
	for path, f := range got {
		isOfOtherNode := r.source.isOfOtherNode && fspath.Within(path, r.realManifests)
		if _, existed := before[path]; !existed && !f.isDir() && !isOfOtherNode {
			r.violation("it has created %s", path)
		}
	}
}

// keepsHardLinks checks that the restored names of one file are one file again, also across nested volumes.
func (r *restore) keepsHardLinks(after tree) {
	type original struct {
		id     fileID
		volume *item
	}
	first := map[original]string{}
	for path, f := range r.saved {
		it := r.itemAt(path)
		if !f.isRegular() || it == nil || r.rule(it) != restored || after[path].Content != f.Content {
			continue
		}
		key := original{id: f.id}
		if r.source.isOld { // Earlier releases have stored nested volumes separately.
			key.volume = it
		}
		if other, ok := first[key]; ok && after[other].id != after[path].id {
			r.violation("%s and %s were hard links, and are copies now", other, path)
		}
		first[key] = path
	}
}

// losesNothing checks that every replaced file is still somewhere on the host, such as in the trash.
func (r *restore) losesNothing() {
	present := r.contents()
	for path, f := range r.before {
		if f.isRegular() && !present[f.Content] {
			r.violation("the former %s is nowhere on the host", path)
		}
	}
}

// bringsNothingExcluded checks that the backup had no copy of the data that it was meant to omit.
func (r *restore) bringsNothingExcluded() {
	if !r.isOnNewHost || r.disksSurvive || r.source.isOld {
		return
	}
	present := r.contents()
	for it, files := range r.divide(r.saved) {
		if it != nil && !it.isFile && (it.kind == excluded || it.kind == volume) && !r.inBackup(it) {
			if f, ok := files[it.path+"/latest"]; ok && present[f.Content] {
				r.violation("the backup had the files of %v", it)
			}
		}
	}
}

// needsNoManualStep checks that the owner is not sent to copy files.
func (r *restore) needsNoManualStep(output string) {
	for line := range strings.Lines(output) {
		if strings.Contains(line, " cp ") || strings.Contains(line, "copy it from") {
			r.violation("it asks for a manual step: %s", line)
		}
	}
}

// namesOtherWriters checks that the restore of an application says whose data it has left.
func (r *restore) namesOtherWriters(a *app, output string) {
	for _, it := range r.items {
		writers := r.writers(it, a)
		for _, other := range writers {
			if it.kind == volume && other != a && slices.Contains(writers, a) && !strings.Contains(output, "application "+other.name) {
				r.violation("it has left %v, and does not name application %s", it, other.name)
			}
		}
	}
}

// leavesNoMixture checks a node that has recovered from a killed restore. Each volume has all of its old data or all
// of its new data, and so have the manifests as a whole: with half of them, the node would prune applications.
func (r *restore) leavesNoMixture() {
	after := r.scan()
	r.wantOutcomes(after, r.items, func(it *item) outcome { return r.rule(it) | unchanged })

	manifests := slices.DeleteFunc(slices.Clone(r.items), func(it *item) bool { return it.kind != manifest || it.isLinked || r.around(it) != nil })
	if slices.ContainsFunc(manifests, func(it *item) bool { return after[it.path].Content != r.before[it.path].Content }) {
		r.wantOutcomes(after, manifests, r.rule)
	}
}
