package lifetime

import (
	"maps"
	"slices"
)

// A spec is what an application's manifest says.
type spec struct {
	revision int
	stopped  bool // scaled to zero
	sizeMi   int
	isolated bool // a NetworkPolicy admits no other pod
	latest   bool // its image has the tag that moves
	layout   layout
	mistake  mistake
	// A careful manifest has the strategy Recreate and a pod that stops at once. Any other names no strategy,
	// and its pod keeps its files open for stopDelay after SIGTERM.
	careful bool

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

// A version names a binary of Holdfast. Those of releases are in bin/tools, under the same names.
type version string

const (
	v020    version = "v0.2.0"
	v030    version = "v0.3.0"
	v040    version = "v0.4.0"
	v050    version = "v0.5.0"
	v060    version = "v0.6.0"
	v070    version = "v0.7.0"
	v080    version = "v0.8.0"
	v090    version = "v0.9.0"
	v0100   version = "v0.10.0"
	current version = "current" // the binary under test
)

// releases returns the versions from which nodes are upgraded.
func releases() []version { return []version{v020, v030, v040, v050, v060, v070, v080, v090, v0100} }

// before reports whether v is older than a release. As text, v0.10.0 would sort before v0.9.0.
func (v version) before(release version) bool {
	return v != current && slices.Index(releases(), v) < slices.Index(releases(), release)
}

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

	installed version // what the node was created with
	binary    version // what the node runs now
	noFeature bool    // the binary under test is 0.2.0 or older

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

// released reports whether the node still runs an earlier release.
func (m *model) released() bool { return m.binary != current }

// awaitsUpgrade reports whether the application's pod must not be replaced yet. Releases up to 0.5.0 start
// the new pod beside the old one unless the manifest is careful.
func (m *model) awaitsUpgrade(a app) bool {
	return m.binary.before(v060) && a.hasData() && !m.manifests[a.name].careful
}

// hasRecentFeatures reports whether the node runs 0.3.0 or later.
func (m *model) hasRecentFeatures() bool { return m.binary != v020 && !m.noFeature }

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
