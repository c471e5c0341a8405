package apps

import (
	"context"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Parts of the messages of holds and of the warning.
const (
	onEmptyDir, onTemporary, withoutVolume = "on the empty hostPath", "on the temporary volume", "declares as a VOLUME"
	portInUse, leftBehind                  = "is already used by", "no longer has"
	onOutdatedCopy, goneSinceStop          = "missing or different", "since the stop"
)

// triggers returns what some history must cause, or else the rules below would check nothing.
func triggers() []string {
	return []string{onEmptyDir, onTemporary, withoutVolume, portInUse, leftBehind, onOutdatedCopy, goneSinceStop, immutableField, unknownClass}
}

func (w *world) noteTriggers(problems []health.Problem) {
	for _, p := range problems {
		for _, text := range triggers() {
			if strings.Contains(p.Message, text) {
				w.triggers.Insert(text)
			}
		}
	}
}

// imageVolumes knows an image only by its digest, as on a restored node.
func (w *world) imageVolumes(_ context.Context, ref string) ([]string, error) {
	defer w.lock()()
	for _, a := range w.apps {
		if image := a.image(ref); image != nil && image.local && a.declaresVolume {
			return []string{dataPath}, nil
		}
	}
	return nil, nil
}

// portConflicts gives each port to the application whose saved revision requests it.
func (w *world) portConflicts(_ context.Context, requests []hostport.Request) (conflicts []hostport.Conflict, _ error) {
	defer w.lock()()
	for _, r := range requests {
		if other := w.app(r.Owner.Name).other(); other.record != nil {
			for _, held := range new(rollout.Cluster).PortRequests(other.record.Active.Documents) {
				if held.Overlaps(r.Port) {
					conflicts = append(conflicts, hostport.Conflict{Request: r, Holder: held.Owner})
				}
			}
		}
	}
	return conflicts, nil
}

// settles reports whether the application soon serves its files, and an edit of them would work.
func (a *simApp) settles() bool {
	a.w.pass(15 * time.Second)
	source := revision.Revision{Documents: a.documents()}
	isAtRest := a.state() == revision.Good && a.serving() != nil && a.record.Active.Digest() == source.Digest()
	return isAtRest && a.files.mode != wrong && !a.newest().broken && !a.w.registryDown && a.other().port() != a.port()
}

// returnFromZero sets the replicas to 0 in the files, and then back. A revision without pods is good untested, so the
// owner changes nothing else meanwhile.
func (a *simApp) returnFromZero() {
	w := a.w
	if !a.settles() {
		return
	}

	a.edit(func(f *files) { f.replicas = "replicas: 0," })
	w.pass(20 * time.Second)
	a.require(len(a.pods) == 0, "an edit to no replica is applied")
	a.edit(func(f *files) { f.replicas = "replicas: 1," })
	a.previousFiles = a.files
	w.pass(80 * time.Second)
	a.require(a.serving() != nil, "what ran before runs again after a return from no replica")
}

func (a *simApp) takePort() {
	a.w.portsEdited = true
	a.edit(func(f *files) { f.port = a.other().port() })
}

// lacksPort reports whether the other application has the port of a revision.
func (a *simApp) lacksPort(r *revision.Revision) bool {
	portOf := func(r *revision.Revision) []int32 { return rollout.HostPortsOf(r.Documents[len(r.Documents)-1]) }
	return slices.Equal(portOf(r), portOf(a.other().record.Active))
}

// swapPorts edits both applications in one commit.
func (a *simApp) swapPorts() {
	a.w.portsEdited = true
	other := a.other()
	own, others := a.port(), other.port()
	other.files.port = own
	a.edit(func(f *files) { f.port = others })
}

// A simMount is the first host directory of a pod, or "", and its path in the container.
type simMount struct{ dir, path string }

func mountOf(spec *v1.PodSpec) (m simMount) {
	if len(spec.Volumes) == 0 {
		return m
	}
	m.path = spec.Containers[0].VolumeMounts[0].MountPath
	if source := spec.Volumes[0].HostPath; source != nil {
		m.dir = source.Path
	}
	return m
}

// checkStartsWithData checks that no hold was missed. An edit that changes both the volume and its path is applied with a
// warning, and so is what follows from it.
func (a *simApp) checkStartsWithData(p *simPod) {
	if m := mountOf(&p.Spec); a.stateful && !a.leftData {
		a.require(m.dir == a.dir(original), "no program starts without its files")
		a.require(!a.declaresVolume || m.path == dataPath, "no program starts without a volume at its VOLUME")
	}
}

// checkLeftBehind checks a revision that has become active.
func (a *simApp) checkLeftBehind(old, r *revision.Revision) {
	if !a.stateful {
		a.require(len(r.LeftBehind) == 0, "an application without data leaves none behind")
		return
	}
	pod, _ := r.Documents[len(r.Documents)-1].Pod()
	m := mountOf(&pod.Spec)
	isNamed := slices.ContainsFunc(r.LeftBehind, func(l datacheck.LeftBehind) bool { return strings.HasSuffix(string(l.Data), a.dir(original)) })
	a.require(isNamed != (m.dir == a.dir(original)) || a.leftData, "a warning names the data exactly while it is not mounted")

	before, _ := old.Documents[len(old.Documents)-1].Pod()
	a.leftData = a.leftData || (isNamed && m.path != mountOf(&before.Spec).path)
}

// checkHoldHasCause checks an application that has been left alone for longPause.
func (a *simApp) checkHoldHasCause() {
	for _, view := range a.w.agent.Applications() {
		isHeldFor := func(text string) bool {
			return view.Name == a.name && view.State == string(revision.Held) && strings.Contains(view.Message, text)
		}
		a.require(!isHeldFor(onEmptyDir) || a.files.volume == missing || a.disks > 0, "only an empty directory is held as empty")
		a.require(!isHeldFor(onTemporary) || a.files.volume == temporary, "only an emptyDir is held as temporary")
		a.require(!isHeldFor(withoutVolume) || (a.declaresVolume && a.files.mountPath != dataPath), "only a VOLUME needs its mount")
		a.require(!isHeldFor(immutableField), "a hold for an immutable field ends when the edit is undone")
		a.require(!isHeldFor(unknownClass) || a.files.runtimeClass != "", "only an unknown class is held as one")
		a.require(!isHeldFor(portInUse) || a.lacksPort(&revision.Revision{Documents: a.documents()}), "only a port that is in use holds an edit")
	}
}
