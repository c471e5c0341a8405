package lifetime

import (
	"maps"
	"slices"
)

// An app is one application, with a manifest file and a namespace of its name.
type app struct {
	name  string
	kind  string // Pod, Deployment, StatefulSet or HelmChart
	class string // of its claim; "" if it has none
	port  int    // on the host
}

// The storage classes.
const (
	classDirectory = "local-path" // directories in the root directory; Delete
	classPool      = "pool"       // directories on a disk that may be mounted late; Retain
	classDisk      = "disk"       // whole disks; Delete
	classManual    = "manual"     // a hand-made volume; Retain
)

// apps returns all applications. There are as many disks as applications that need one.
func apps() []app {
	return []app{
		{"static", "Pod", "", 8001},
		{"web", "Deployment", "", 8002}, // its image is in the registry
		{"notes", "Deployment", classDirectory, 8003},
		{"queue", "StatefulSet", classDirectory, 8004},
		{"archive", "StatefulSet", classPool, 8005},
		{"media", "Deployment", classDisk, 8006},
		{"db", "StatefulSet", classDisk, 8007},
		{"legacy", "Deployment", classManual, 8008},
		{"chart", "HelmChart", classDirectory, 8009},
	}
}

func appNamed(name string) app {
	all := apps()
	return all[slices.IndexFunc(all, func(a app) bool { return a.name == name })]
}

// hasData reports whether the application's records outlive its pods.
func (a app) hasData() bool { return a.class != "" || a.kind == "Pod" }

// A spec is what an application's manifest says.
type spec struct {
	revision int
	stopped  bool // scaled to zero
	sizeMi   int
	isolated bool // a NetworkPolicy admits no other pod
}

// A backup is the state at the time of "holdfast backup".
type backup struct {
	manifests map[string]spec
	claims    map[string]int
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

	// dataOutOfReach is set once a claim has had data outside the root directory, or may have lost
	// its API object.
	dataOutOfReach bool

	released  bool // the node still runs the released binary
	noFeature bool // the binary under test is 0.2.0 or older

	broken       string // the application whose manifest is invalid
	diskPercent  int    // how full other data has made the root directory's disk
	storeFull    bool
	storeDamaged bool
	poolAway     bool
	registryAway bool
	mayLackImage bool // the node may have to pull from the registry that is away

	last effects
}

// effects is what the last step implies beyond the model's state.
type effects struct {
	keepsContainers bool           // no container may have restarted
	losesAPI        bool           // the API is older than the disks, so claims may wait for a remedy
	returnedClaims  map[string]int // claims whose data is legitimately back, as in model.claims
	returnsAnyClaim bool           // by a snapshot of unknown age
}

func newModel() *model {
	return &model{manifests: map[string]spec{}, claims: map[string]int{}, addedMi: map[string]int{}, maxPods: 110}
}

func (m *model) snapshot() backup {
	return backup{manifests: maps.Clone(m.manifests), claims: maps.Clone(m.claims)}
}

func (m *model) deployed(a app) bool {
	_, ok := m.manifests[a.name]
	return ok
}

// running reports whether the application is meant to have a pod.
func (m *model) running(a app) bool { return m.deployed(a) && !m.manifests[a.name].stopped }

// writable reports whether the operator can change manifests and objects.
func (m *model) writable() bool { return m.diskPercent < 100 && !m.storeFull && !m.storeDamaged }

// calm reports whether no accident is in effect that gets in the way of maintenance.
func (m *model) calm() bool { return m.writable() && m.broken == "" && !m.poolAway }

// excused reports whether a cause that only the operator can remove may keep the application down.
func (m *model) excused(a app) bool {
	return m.diskPercent == 100 ||
		m.storeDamaged && a.kind != "Pod" ||
		m.poolAway && a.class == classPool ||
		m.mayLackImage && a.name == "web"
}

// cause returns a pattern that an error in "holdfast status" must match whether or not applications
// serve, or "".
func (m *model) cause() string {
	switch {
	case m.storeDamaged:
		return "damaged"
	case m.diskPercent == 100:
		return "full|space|free"
	case m.broken != "":
		return m.broken + `\.yaml`
	default:
		return ""
	}
}

// mayReportError reports whether an error is true even while all applications serve. A full store
// can recover by compaction, and a pool matters only if it has volumes.
func (m *model) mayReportError() bool { return m.cause() != "" || m.storeFull || m.poolAway }
