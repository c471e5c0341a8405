package helmchart

import (
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

const (
	// maxRunning limits the Helm processes that are at work, each of which takes tens of megabytes.
	maxRunning = 3
	// slowAfter is the age at which a step is assumed to be waiting for a hook, an image or a pod. Such a
	// step can last for minutes, so it counts towards maxSteps but not towards maxRunning.
	slowAfter = 30 * time.Second
	// maxSteps limits all running steps, whether they are at work or slow.
	maxSteps = 6
)

// A peer describes another release, whose running step or pending removal can delay a candidate.
type peer struct {
	release types.NamespacedName
	// step is the running step, and age the time since its start.
	step step
	age  time.Duration
	// leavingChart is the name of the release's chart, while the release has objects and no document.
	leavingChart string
	// isDeferred is set while the removal has not begun, because the document may return.
	isDeferred bool
}

// A candidate is a step that is due.
type candidate struct {
	release types.NamespacedName
	step    step
	// isNew is set if the step creates a release that has no objects.
	isNew bool
	// hasChart reports whether the release's chart has the given name.
	hasChart func(name string) bool
}

// admit reports whether a step may start. If the step may have to wait for long, cause says for what.
func admit(c candidate, peers []peer) (ok bool, cause string) {
	var working int
	var slow []string
	var awaitsRemoval bool
	for _, p := range peers {
		isSlow := p.age >= slowAfter
		isRelated := p.release.Name == c.release.Name || p.release.Namespace == c.release.Namespace
		// A new release of the same name, or in the same namespace, may be the peer after a move or a rename.
		mayBeSuccessor := c.isNew && isRelated && p.release != c.release
		isRemoving := p.step == stepUninstall && !isSlow
		switch {
		case mayBeSuccessor && isRemoving:
			awaitsRemoval = true
		case mayBeSuccessor && c.replaces(p):
			return false, fmt.Sprintf("the removal of release %s, which has the same chart", p.release)
		}

		switch {
		case p.step == stepNone:
		case isSlow:
			slow = append(slow, p.release.String())
		default:
			working++
		}
	}

	if len(slow) >= maxSteps {
		return false, "one of the releases " + strings.Join(slow, ", ")
	}
	hasCapacity := working < maxRunning && working+len(slow) < maxSteps
	return hasCapacity && !awaitsRemoval, ""
}

// replaces reports whether the candidate looks like the peer under a new name or in a new namespace.
// The two must not run together, because their pods may use the same data.
func (c candidate) replaces(p peer) bool {
	if c.step == stepRestore && p.isDeferred {
		return false // both were installed until their files went missing
	}
	return p.leavingChart != "" && c.hasChart(p.leavingChart)
}

// peers describes all releases, sorted by name.
func (r *round) peers() []peer {
	var peers []peer
	for _, release := range r.sortedReleases() {
		state := r.releases[release]
		p := r.leaving[release]
		p.release = release
		if state.isRunning() {
			p.step = state.step
			p.age = r.now.Sub(state.started)
		}
		peers = append(peers, p)
	}
	return peers
}

// mayStart reports whether the step of an operation may start, and reports a long wait as a problem.
func (r *round) mayStart(op *operation) bool {
	c := candidate{release: op.release, step: op.step}
	if op.step == stepInstall || op.step == stepRestore {
		c.isNew = !op.history.isInstalled()
		c.hasChart = op.chart.spec.hasName
	}

	peers := r.peers()
	ok, cause := admit(c, peers)
	if ok {
		return true
	}
	if cause != "" {
		r.report.addWait(op, cause)
	}

	for _, p := range peers {
		if p.step != stepNone {
			r.wakeAfter(slowAfter - p.age)
		}
	}
	return false
}
