package revision

import (
	"encoding/json"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A version is what the owner writes, with the behaviour that the node must discover.
type version struct {
	// blocked versions fail their checks, and broken ones their trial.
	blocked, broken bool
	// migrates is set if the version changes data as soon as it runs, and seamless if its old pods serve on.
	migrates, seamless bool
}

// A world is one application with a driver, an API, a disk and an owner.
type world struct {
	t      *testing.T
	rand   *rand.Rand
	events []string
	now    time.Time

	versions  []version
	source    int
	invalid   bool
	tag       int // what the image's tag resolves to now
	automatic bool
	policy    rollout.Policy

	record *Record
	saved  []byte
	facts  Facts
	// running is the version in the API, and migrated is set while no older version can read the data.
	running  int
	migrated bool
	// proved has the image of each revision that has passed a trial.
	proved map[int]string
	// rejected is the source that was rolled back, or -1.
	rejected int
	taken    map[Action]int
}

func revisionOf(version, tag int) *Revision {
	return &Revision{Charts: map[string]string{"app": strconv.Itoa(version)}, Pins: Pins{"web": {"web:latest": strconv.Itoa(tag)}}}
}

func versionOf(r *Revision) int {
	n, _ := strconv.Atoi(r.Charts["app"])
	return n
}

func imageOf(r *Revision) string { return r.Pins["web"]["web:latest"] }

func (w *world) require(holds bool, rule string) {
	w.t.Helper()
	if !holds {
		w.t.Fatalf("%s\nversions: %+v\nevents: %s", rule, w.versions, strings.Join(w.events, ", "))
	}
}

func (w *world) chance(n int) bool { return w.rand.IntN(n) == 0 }

func (w *world) setSource(version int) {
	w.source = version
	w.facts.Forward = CheckDue
}

// disturb lets one thing happen to the application.
func (w *world) disturb() {
	events := []struct {
		name string
		do   func()
	}{
		{"edit", func() {
			w.versions = append(w.versions, version{blocked: w.chance(4), broken: w.chance(2), migrates: w.chance(3), seamless: w.chance(2)})
			w.setSource(len(w.versions) - 1)
		}},
		{"undo", func() { w.setSource(w.rand.IntN(len(w.versions))) }},
		{"typo", func() { w.invalid = !w.invalid && w.chance(2) }},
		{"tag moves", func() { w.tag++ }},
		{"image comes or goes", func() {
			v := &w.versions[w.rand.IntN(len(w.versions))]
			v.blocked = !v.blocked
		}},
		{"outage ends", func() { w.versions[w.running].broken = w.versions[w.running].broken && w.chance(2) }},
		{"reboot", w.restart},
		{"pause or resume", func() { w.record.Mode = []State{"", "", "", Paused, Stopped}[w.rand.IntN(5)] }},
		{"rollback", w.revert},
		{"time passes", w.passTime},
		{"time passes", w.passTime},
		{"time passes", w.passTime},
		{"time passes", w.passTime},
	}
	event := events[w.rand.IntN(len(events))]
	w.events = append(w.events, event.name)
	event.do()
}

func (w *world) restart() {
	w.record = &Record{}
	w.require(json.Unmarshal(w.saved, w.record) == nil, "the record is readable")
	w.facts = Facts{}
	if w.record.Phase == Failed {
		w.facts.Verdict = rollout.Failed
	}
}

func (w *world) revert() {
	if w.record.Active == nil {
		return
	}
	good, err := w.record.Target(w.rand.IntN(4))
	if err != nil {
		return
	}
	w.require(w.proved[good.Number] == imageOf(good), "rule 2: the owner returns to the images of a good revision")
	w.record.Revert(new(*good), revisionOf(w.source, 0).Digest())
	w.facts = Facts{}
	w.migrated = false
	w.rejected = w.source
}

// passTime ends the running checks, and lets the trial come closer to its verdict.
func (w *world) passTime() {
	w.now = w.now.Add(4 * time.Minute)
	finish := func(state *CheckState, version int) {
		switch {
		case *state != CheckRunning:
			*state = CheckDue
		case w.versions[version].blocked:
			*state = CheckBlocked
		default:
			*state = CheckPassed
		}
	}
	finish(&w.facts.Forward, w.source)
	r := w.record
	if r.Fallback != nil {
		finish(&w.facts.Back, versionOf(r.Fallback))
	}

	w.facts.Applied = r.Active != nil && w.running == versionOf(r.Active)
	if r.Trial == nil || !w.facts.Applied || r.Mode != "" {
		return
	}
	switch {
	case w.versions[w.running].broken:
		r.Trial.Failure = &rollout.Failure{Message: "it crashes"}
		w.facts.Verdict = rollout.Failed
	case r.Trial.Healthy:
		w.facts.Verdict = rollout.Succeeded
	default:
		r.Trial.Failure = nil
		r.Trial.Healthy = true
		w.facts.Verdict = rollout.Pending
	}
}

// round is a round of the driver. The agent may crash between the save and the publication.
func (w *world) round(mayCrash bool) {
	if !w.invalid && w.record.Mode == "" && w.source != w.rejected {
		w.rejected = -1
	}
	for steps := 0; ; steps++ {
		w.require(steps < 10, "a round ends")
		action := w.record.Next(w.currentFacts())
		if action == Wait {
			break
		}
		w.take(action)
	}
	for _, check := range []*CheckState{&w.facts.Forward, &w.facts.Back} {
		if *check == CheckPassed {
			*check = CheckDue // a result that was not used is dropped
		}
	}

	r := w.record
	w.require(len(r.History) <= historyLength, "the history is bounded")
	w.require(r.Fallback == nil || r.Numbered(r.Fallback.Number).Outcome == Good, "the last good revision is in the history")
	w.saved, _ = json.Marshal(r)

	switch {
	case mayCrash && w.chance(10):
		w.events = append(w.events, "crash")
		w.restart()
	case r.Active != nil && r.Mode == "":
		w.running = versionOf(r.Active)
		w.migrated = w.migrated || (r.Trial != nil && w.versions[w.running].migrates)
	}
}

func (w *world) currentFacts() Facts {
	f := w.facts
	f.Now, f.Invalid, f.Automatic, f.Policy, f.Rolls = w.now, w.invalid, w.automatic, w.policy, true
	if !w.invalid {
		f.Source = revisionOf(w.source, 0).Digest()
	}
	return f
}

func (w *world) take(action Action) {
	r := w.record
	w.events = append(w.events, "["+string(action)+"]")
	w.taken[action]++
	w.require(r.Mode == "", "a paused or stopped application is left alone")

	switch action {
	case Check:
		w.facts.Forward = CheckRunning
	case CheckRollback:
		w.facts.Back = CheckRunning
	case Apply:
		w.apply()
	case Accept:
		w.require(w.running == versionOf(r.Active) && !w.versions[w.running].broken, "rule 3: only a revision that works is good, and prunes")
		w.proved[r.Active.Number] = imageOf(r.Active)
		w.migrated = false
		r.Accept()
	case RollBack:
		w.require(w.proved[r.Fallback.Number] == imageOf(r.Fallback), "rule 2: a rollback returns to the images of a good revision")
		w.require(!w.versions[versionOf(r.Fallback)].blocked, "rule 5: a rollback passes the checks")
		w.require(w.policy == rollout.Always || !w.migrated, "rule 5: no old version starts on migrated data")
		w.require(w.policy == rollout.Always || (w.automatic && w.policy != rollout.Never), "rule 5: the owner can forbid rollbacks")
		w.rejected = -1
		if versionOf(r.Active) == w.source {
			w.rejected = w.source
		}
		r.RollBack(new(*r.Fallback), w.now)
		w.facts = Facts{}
		w.migrated = false
	default:
		map[Action]func(){Fail: r.Fail, Resume: r.Resume, Finish: r.Finish, Forget: r.Forget}[action]()
	}
}

func (w *world) apply() {
	r := w.record
	v := w.versions[w.source]
	next := revisionOf(w.source, w.tag)
	if r.Change(w.currentFacts()) == Retried {
		w.taken["retry"]++
		next = new(*r.Numbered(r.Rollback.Number))
	}
	w.require(versionOf(next) == w.source, "rule 1: a revision is the application's source")
	w.require(!v.blocked, "rule 3: a change passes the checks")
	w.require(!w.invalid, "rule 4: an invalid file holds its application")
	w.require(w.source != w.rejected || (v.seamless && !v.migrates), "rule 6: a retry costs no downtime")

	trial := &rollout.Trial{Seamless: r.Trial == nil && v.seamless && !v.migrates}
	if v.migrates || (r.Trial != nil && r.Trial.Ran != "") {
		trial.Ran = "a migration"
	}
	r.Apply(next, trial, w.now)
	w.facts = Facts{}
}

// settle removes every outside cause, and lets the machine come to rest.
func (w *world) settle() {
	w.invalid = false
	w.record.Mode = ""
	for i := range w.versions {
		w.versions[i].blocked = false
	}
	for range 8 {
		w.round(false)
		w.passTime()
		w.now = w.now.Add(-4 * time.Minute) // so that no retry becomes due
	}
	w.round(false)
}

func TestSimulation(t *testing.T) {
	seed := testkit.Seed(t)
	taken := map[Action]int{}
	for history := range uint64(2000) {
		w := &world{
			t: t, rand: rand.New(rand.NewPCG(seed, history)), now: time.Unix(1, 0), taken: taken,
			versions: []version{{}}, record: &Record{}, proved: map[int]string{}, rejected: -1,
		}
		w.automatic = !w.chance(5)
		w.policy = []rollout.Policy{rollout.IfSafe, rollout.IfSafe, rollout.IfSafe, rollout.Always, rollout.Never}[w.rand.IntN(5)]
		w.settle()

		for range 40 {
			w.disturb()
			w.round(true)
		}

		w.settle()
		if w.versions[w.running].broken {
			w.require(w.record.Phase == Failed && w.record.Obstacle(w.currentFacts()) != "", "rule 5: a failed revision stays only for a reason")
		}

		w.versions = append(w.versions, version{})
		w.setSource(len(w.versions) - 1)
		w.settle()
		w.require(w.running == w.source && w.record.State(w.currentFacts(), false) == Good, "a good change ends any history well")
	}

	for _, action := range []Action{Check, Apply, Accept, Fail, Resume, CheckRollback, RollBack, Finish, Forget, "retry"} {
		if taken[action] == 0 {
			t.Errorf("no history has the step %q", action)
		}
	}
}

func TestHistoryRetainsTheLastGoodRevision(t *testing.T) {
	var r Record
	r.Apply(revisionOf(0, 0), nil, time.Time{})
	r.Accept()
	for version := range 2 * historyLength {
		r.Apply(revisionOf(version+1, 0), &rollout.Trial{}, time.Time{})
	}

	var got []int
	for _, entry := range r.History {
		got = append(got, entry.Number)
	}
	if want := []int{1, 13, 14, 15, 16, 17, 18, 19, 20, 21}; !slices.Equal(got, want) {
		t.Errorf("got the revisions %v, want %v", got, want)
	}
}
