package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A Trial is an edit that has been applied and has not yet proved itself. Its owner persists it as
// JSON before it applies the edit, and again whenever it changes. The clocks are not persisted, so a
// restart of the node gives the edit more time, never less.
type Trial struct {
	Began   time.Time `json:"began"`
	Members []*Member `json:"members,omitempty"`
	// Served are the Services that had a ready pod before the edit. See [serviceID].
	Served []string `json:"served,omitempty"`

	// Storage describes a persistent volume that the group can write to, if there is one.
	Storage string `json:"storage,omitempty"`
	// Started is set once a container of the new version has started.
	Started bool `json:"started,omitempty"`
	// Hook names a hook, Job or custom resource of the new version, which may have changed data anywhere.
	Hook string `json:"hook,omitempty"`

	// Healthy is set while all workloads are ready, and no container has crashed.
	Healthy bool `json:"healthy,omitempty"`
	// Failure is set from the verdict Failed until all workloads are ready.
	Failure *Failure `json:"failure,omitempty"`
	// RolledBack is set by the owner when it returns to the last good version.
	RolledBack bool `json:"rolledBack,omitempty"`

	// Timeout, if it is set, replaces the progress deadlines. All workloads must then be ready in that time.
	Timeout time.Duration `json:"-"`

	// readySince is when all workloads became ready. It is zero while any is not ready.
	readySince time.Time
	// restarts is the number of container restarts that the workloads had at readySince.
	restarts int32
	// imminent is set if a container of the new version may start at any moment.
	imminent bool

	// firstObserved is when this process first observed the trial.
	firstObserved time.Time
	// wasHealthy is the value that Healthy had before firstObserved.
	wasHealthy bool
}

// A Member is a workload that an edit concerns.
type Member struct {
	Object health.Object `json:"object"`
	// Ready is the number of pods that were ready before the edit, and must be again. If it is 0, the
	// workload cannot fail the trial, and only its containers' starts count.
	Ready int32 `json:"ready,omitempty"`
	// WasReady is set if a ready pod was observed before the edit. Ready may be only an assumption.
	WasReady bool `json:"wasReady,omitempty"`
	// Generation, Pods and Runs describe the workload before the edit. Runs are the IDs of the containers
	// that had started.
	Generation int64       `json:"generation,omitempty"`
	Pods       []types.UID `json:"pods,omitempty"`
	Runs       []string    `json:"runs,omitempty"`
	// Config is set if the edit has changed a ConfigMap or Secret that the pods use.
	Config bool `json:"config,omitempty"`

	clocks clocks
}

// A Failure is why a rollout has failed.
type Failure struct {
	Object  health.Object `json:"object"`
	Message string        `json:"message"`
	Pod     string        `json:"pod,omitempty"`
	Log     health.Log    `json:"log,omitzero"`
	// Outage is set if the cause may be this outage, and not the edit.
	Outage string `json:"outage,omitempty"`
	// Conclusive is set if the pods of a new template have failed, rather than missed their deadline.
	Conclusive bool `json:"conclusive,omitempty"`
}

// Start describes the circumstances in which a trial begins.
type Start struct {
	// Previous is the trial of the edit before, unless that edit has proved itself.
	Previous *Trial
	// Boot is set if the node has just started, so that workloads have had no time to become ready.
	Boot bool
	// Corrects is set if the edit follows a failed edit whose trial is lost. It is then unknown which
	// workloads were ready, so all must become ready.
	Corrects bool
	// Repeated is set if the edit itself was applied before. It implies Corrects.
	Repeated bool
	// Replaced are the documents whose objects the operator has deleted, so that the edit could change
	// an immutable field. The pods that were ready are gone, and the new version may already run.
	Replaced []manifest.Key
}

// concernedBy returns the workloads whose containers run the new version: those that the edit
// affects, adds or scales up.
func concernedBy(e Edit) []manifest.Document {
	docs := slices.Concat(e.Added(), e.scaledUp())
	for _, effect := range e.effects() {
		docs = append(docs, effect.doc)
	}
	return slices.DeleteFunc(docs, func(d manifest.Document) bool { return !isWorkload(d.Key) })
}

// begin returns the trial of an edit. s is the state of the API before the edit is applied.
func begin(e Edit, start Start, s *snapshot) *Trial {
	t := &Trial{Began: s.now, Served: servedServices(s)}
	previous := cmp.Or(start.Previous, &Trial{})
	if !previous.RolledBack {
		t.inherit(previous)
	}
	if t.Storage == "" {
		t.Storage = storageOf(slices.Concat(e.After, e.Before, concernedBy(e)))
	}

	if t.Hook == "" {
		t.Hook = hookOf(e)
	}

	// New workloads and new replicas cannot fail the trial, but their containers may change data.
	for _, d := range e.Added() {
		if isWorkload(d.Key) && t.member(ObjectOf(d.Key)) == nil {
			t.Members = append(t.Members, &Member{Object: ObjectOf(d.Key)})
		}
	}

	for _, d := range e.scaledUp() {
		object := ObjectOf(d.Key)
		w := s.workloads[object]
		if w != nil && t.member(object) == nil {
			t.Members = append(t.Members, newMember(object, w))
		}
	}

	// The affected workloads must become as ready as they were.
	for _, effect := range e.effects() {
		object := ObjectOf(effect.doc.Key)
		w := s.workloads[effect.live]
		if w == nil {
			continue
		}
		m := t.member(object)
		if m == nil {
			m = newMember(object, w)
			t.Members = append(t.Members, m)
		}
		m.Config = m.Config || effect.changesConfig
		m.clocks = clocks{}
		if isServer(effect.doc.Key) {
			ready := readyBefore(w, start.Boot)
			m.Ready = max(m.Ready, ready)
			m.WasReady = m.WasReady || ready > 0
			if start.Corrects || start.Repeated {
				m.Ready = max(m.Ready, 1)
			}
			if start.Repeated {
				// The present generation and pods may already be the edit's.
				m.Generation = 0
				m.Pods = nil
			}
		}
		// The last good version may still be starting after a rollback.
		if before := previous.member(object); before != nil {
			m.Ready = max(m.Ready, before.Ready)
			m.WasReady = m.WasReady || before.WasReady
		}
		t.Failure = nil
		t.readySince = time.Time{}
	}

	for _, key := range start.Replaced {
		if isServer(key) {
			t.watchReplacement(ObjectOf(key))
		}
	}
	return t
}

// watchReplacement watches a workload that was deleted and created again. All its pods are the edit's.
func (t *Trial) watchReplacement(object health.Object) {
	t.Members = slices.DeleteFunc(t.Members, func(m *Member) bool { return m.Object == object })
	t.Members = append(t.Members, &Member{Object: object, Ready: 1})
}

func reconstruct(e Edit, s *snapshot) *Trial {
	t := &Trial{Storage: storageOf(slices.Concat(e.After, e.Before)), Hook: hookOf(e)}
	for object, w := range s.workloads {
		m := &Member{Object: object}
		for _, pod := range w.previous {
			m.Pods = append(m.Pods, pod.UID)
		}
		t.Members = append(t.Members, m)
	}
	t.noteStarts(s)
	return t
}

// inherit continues a trial that is still open. A rollback then undoes both edits, so whatever the first
// edit did to data still counts.
func (t *Trial) inherit(previous *Trial) {
	for _, m := range previous.Members {
		t.Members = append(t.Members, new(*m))
	}
	t.Served = append(t.Served, previous.Served...)
	slices.Sort(t.Served)
	t.Served = slices.Compact(t.Served)
	t.Storage = previous.Storage
	t.Started = previous.Started
	t.Hook = previous.Hook
	t.Failure = previous.Failure
}

func newMember(object health.Object, w *workload) *Member {
	m := &Member{Object: object, Generation: w.generation}
	for _, pod := range w.pods() {
		m.Pods = append(m.Pods, pod.UID)
		m.Runs = append(m.Runs, runsOf(pod)...)
	}
	return m
}

// readyBefore returns the number of pods that were ready before an edit. At a boot, a pod also counts if
// it has run and is not failing.
func readyBefore(w *workload, boot bool) int32 {
	var n int32
	for _, pod := range w.pods() {
		hasWorked := len(runsOf(pod)) > 0 && !wasNeverReady(pod)
		isViable := isActive(pod) && !isLooping(pod)
		returning := boot && hasWorked && isViable
		if isReady(pod) || returning {
			n++
		}
	}
	return n
}

// isLooping reports whether a pod cannot start, or is in the backoff after a crash.
func isLooping(pod *v1.Pod) bool {
	s := diagnose(pod)
	isBackingOff := s.state == crashed && s.log.Previous
	return s.cannotStart() || isBackingOff
}

// hookOf names what an edit starts besides the containers of its Deployments, StatefulSets and DaemonSets,
// or returns "". A Job may migrate a database in another group, and so may the controller of a custom resource.
func hookOf(e Edit) string {
	for _, d := range e.Added() {
		if IsJob(d.Key) {
			return d.Key.String()
		}
	}
	for _, c := range e.Changed() {
		replacesJob := IsJob(c.New.Key) && changesTemplate(c)
		if changesCustomSpec(c) || replacesJob {
			return c.New.Key.String()
		}
	}
	return ""
}

func changesCustomSpec(c manifest.Edit) bool {
	before, wasCustom := c.Old.Object.(*unstructured.Unstructured)
	after, isCustom := c.New.Object.(*unstructured.Unstructured)
	if !wasCustom || !isCustom {
		return false
	}
	return !equality.Semantic.DeepEqual(before.Object["spec"], after.Object["spec"])
}

func (t *Trial) member(object health.Object) *Member {
	for _, m := range t.Members {
		if m.Object == object {
			return m
		}
	}
	return nil
}

func (t *Trial) objects() []health.Object {
	objects := make([]health.Object, len(t.Members))
	for i, m := range t.Members {
		objects[i] = m.Object
	}
	return objects
}

// CanFail reports whether the trial has a workload that was ready before the edit.
func (t *Trial) CanFail() bool {
	return slices.ContainsFunc(t.Members, func(m *Member) bool { return m.Ready > 0 })
}

// Watches reports whether a workload can fail the trial.
func (t *Trial) Watches(key manifest.Key) bool {
	m := t.member(ObjectOf(key))
	return m != nil && m.Ready > 0
}

// Shares reports whether the workload that has failed another trial can fail this trial too. f is the other
// trial's failure, and may be nil.
func (t *Trial) Shares(f *Failure) bool {
	if f == nil {
		return false
	}
	return slices.ContainsFunc(t.Members, func(m *Member) bool { return m.Object == f.Object && m.Ready > 0 })
}

// LooksGood reports whether, at the last observation, the edit was applied, all workloads were ready
// and no container had crashed. If another edit follows, such an edit counts as the last good version.
func (t *Trial) LooksGood() bool { return t.Healthy }

// IsReady reports whether, at the last observation, the edit was applied and all workloads were ready.
func (t *Trial) IsReady() bool { return !t.readySince.IsZero() }

// noteStarts records whether a container of the new version has started, or is about to.
func (t *Trial) noteStarts(s *snapshot) {
	t.imminent = false
	for _, m := range t.Members {
		w := s.workloads[m.Object]
		if w == nil {
			continue
		}
		if m.hasNewRun(w) {
			t.Started = true
		}
		rollsOut := w.generation != m.Generation && w.desired > 0
		if rollsOut && !s.symptomOf(w).cannotStart() {
			t.imminent = true
		}
	}
}

// hasNewRun reports whether a container has started with the new template or configuration.
func (m *Member) hasNewRun(w *workload) bool {
	for _, pod := range w.pods() {
		// A pod from before the edit that restarts, as after a reboot, still runs the old version.
		if slices.Contains(m.Pods, pod.UID) && !m.Config {
			continue
		}
		for _, id := range runsOf(pod) {
			if !slices.Contains(m.Runs, id) {
				return true
			}
		}
	}
	return false
}

// Obstacle returns why the edit must not be rolled back without the operator, or "". The trial must
// just have been observed. automatic is the node's setting, which a policy overrides.
func (t *Trial) Obstacle(policy Policy, automatic bool) string {
	mayHaveStarted := t.Started || t.imminent
	switch {
	case policy == IfSafe && !automatic:
		return disabled
	case policy == Never:
		return fmt.Sprintf("the annotation %s is %q", PolicyAnnotation, Never)
	case t.Failure != nil && t.Failure.Outage != "":
		return "the cause may be an outage: " + t.Failure.Outage
	case policy == Always:
		return ""
	case t.Hook != "":
		return t.Hook + " may have changed data"
	case t.Storage != "" && mayHaveStarted:
		return "the new version may have changed the data in " + t.Storage
	default:
		return ""
	}
}
