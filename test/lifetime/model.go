package lifetime

import "maps"

// A spec is what an application's manifest says.
type spec struct {
	revision int
	stopped  bool // scaled to zero
	sizeMi   int
	isolated bool // a NetworkPolicy admits no other pod
	latest   bool // its image has the tag that moves
	layout   layout
	mistake  mistake

	// These belong to a chart.
	renamed bool // its release has another name
	plain   bool // the file has the chart's objects instead
	hook    bool // it has a pre-upgrade hook
}

// A backup is the state at the time of "holdfast backup".
type backup struct {
	manifests map[string]spec
	claims    map[string]int
}

// A version names a binary of Holdfast. That of the last release is in bin/tools, under the same name.
type version string

const (
	lastRelease version = "v0.12.0"
	current     version = "current" // the binary under test
)

// A model is what the operator and the accidents have done so far.
type model struct {
	manifests map[string]spec // by application; absent if its file is
	// claims counts the deletions of each application's claim. The data of a claim is identified by
	// the application and that count.
	claims  map[string]int
	addedMi map[string]int // by expansions; a claim cannot shrink, even if its manifest is written again
	backups []backup
	edits   int // the last revision of any manifest
	maxPods int

	smallHost        bool
	schedulesBackups bool
	followsGit       bool
	usedLatest       bool // a manifest has had the tag latest, whose rollouts need the registry
	usedWholeDisk    bool // a claim has had a whole disk

	binary version // what the node runs now

	broken       string // the application whose manifest is invalid, or has badEdit
	badEdit      *badEdit
	diskPercent  int // how full other data has made the root directory's disk
	storeFull    bool
	storeDamaged bool
	awayDisk     string // the data disk that is not mounted
	diskIsDead   bool   // awayDisk will never return
	hasNeighbour bool
	registryAway bool
	mayLackImage bool // the node may have to pull from the registry that is away

	last effects
}

// effects is what the last step implies beyond the model's state.
type effects struct {
	keepsContainers bool           // no container may have restarted
	isBadEdit       bool           // the downtime that follows is that of model.badEdit
	interruptsTrial bool           // the node must recover from a reboot, and only then from a bad edit
	losesAPI        bool           // the API is older than the disks, so claims may wait for a remedy
	returnedClaims  map[string]int // claims whose data is legitimately back, as in model.claims
	returnsAnyClaim bool           // by a snapshot of unknown age
}

func newModel() *model {
	return &model{manifests: map[string]spec{}, claims: map[string]int{}, addedMi: map[string]int{}, maxPods: 110, binary: current}
}

func (m *model) snapshot() backup {
	return backup{manifests: maps.Clone(m.manifests), claims: maps.Clone(m.claims)}
}

// released reports whether the node still runs the last release.
func (m *model) released() bool { return m.binary != current }

// diskIsAway reports whether the application's volume is on a disk that is not mounted.
func (m *model) diskIsAway(a app) bool { return m.awayDisk != "" && a.dataDisk() == m.awayDisk }

func (m *model) deployed(a app) bool {
	_, ok := m.manifests[a.name]
	return ok
}

// running reports whether the application is meant to have a pod.
func (m *model) running(a app) bool { return m.deployed(a) && !m.manifests[a.name].stopped }

// writable reports whether the operator can change manifests and objects.
func (m *model) writable() bool { return m.diskPercent < 100 && !m.storeFull && !m.storeDamaged }

// calm reports whether no accident is in effect that gets in the way of maintenance.
func (m *model) calm() bool {
	return m.writable() && m.broken == "" && m.awayDisk == "" && !m.hasNeighbour
}

// roomy reports whether the node is calm and has free space for a second copy of its volumes.
func (m *model) roomy() bool { return m.calm() && m.diskPercent == 0 }

// excused reports whether a cause that only the operator can remove may keep the application down.
func (m *model) excused(a app) bool {
	needsStore := m.storeDamaged && a.kind != "Pod"
	needsRegistry := m.mayLackImage && a.name == "web"
	return m.diskPercent == 100 || needsStore || needsRegistry || m.diskIsAway(a) || m.waitsForRollback(a)
}

// cause returns a pattern that an error in "holdfast status" must match whether or not applications
// serve, or "". diskIsFull is a measurement: a disk that the operator has filled gains free space
// when the node shrinks its store or collects images.
func (m *model) cause(diskIsFull bool) string {
	switch {
	case m.storeDamaged:
		return "damaged"
	case diskIsFull:
		return "full|space|free"
	case m.broken != "":
		return filePattern(m.broken)
	default:
		return ""
	}
}

// mayReportError reports whether an error is true even while all applications serve. A full store
// can recover by compaction, and a data disk matters only if it has volumes.
func (m *model) mayReportError() bool { return !m.calm() }
