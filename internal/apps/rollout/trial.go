package rollout

import (
	"cmp"
	"context"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A Trial watches all edits since an application's last good revision. Its owner persists it as JSON before
// it applies an edit, and again whenever it changes. The clocks are not persisted, so a restart of the
// agent gives an edit more time, never less.
type Trial struct {
	Members []*Member `json:"members,omitempty"`
	// Timeout is [Edit.Timeout].
	Timeout time.Duration `json:"timeout,omitempty"`
	// NoWait is set if the workloads need not become ready.
	NoWait bool `json:"noWait,omitempty"`
	// Ports are the ports of the host that the edits have added to Services.
	Ports []hostport.Request `json:"ports,omitempty"`
	// RemovedServices remain in the API until the trial has succeeded, but their ports need not be served.
	RemovedServices []health.Object `json:"removedServices,omitempty"`
	// Ran says what has run that may have changed data. It is never cleared.
	Ran string `json:"ran,omitempty"`
	// Seamless is set while the edits have cost no downtime, and put no data at risk.
	Seamless bool `json:"seamless,omitempty"`
	// Healthy is set while all workloads are ready, no new container has crashed, and the trial has no [Trial.Waits].
	Healthy bool `json:"healthy,omitempty"`
	// Crashed is set if a new container was seen to crash. By it, the next agent tells a crash from a stop of the
	// node: a container's status looks the same after both.
	Crashed bool `json:"crashed,omitempty"`
	// Failure is set from the verdict Failed until the workloads have recovered.
	Failure *Failure `json:"failure,omitempty"`

	// readySince is when all workloads became ready. restarts is their number of restarts at that time, and untried
	// is the number of workloads that waited for the owner.
	readySince time.Time
	restarts   int32
	untried    int
	// waits is the result of [Trial.Waits], and isStable is Healthy regardless of them.
	waits    []Wait
	isStable bool
	// rejectedSince is since when a rejected object has been all that the trial waits for, or zero.
	rejectedSince time.Time
	// imminent is what Ran may become at any moment.
	imminent string
	// firstObserved is when this process first observed the trial, and wasHealthy is what Healthy was then.
	firstObserved time.Time
	wasHealthy    bool
	// crashesSince is the time from which the end of a container's run counts as a crash.
	crashesSince time.Time
}

// A Member is a workload that an edit concerns.
type Member struct {
	Object health.Object `json:"object"`
	// Ready, Generation, Pods and Runs describe the workload before the edit. Runs are the IDs of the
	// containers that had started.
	Ready      int32       `json:"ready,omitempty"`
	Generation int64       `json:"generation,omitempty"`
	Pods       []types.UID `json:"pods,omitempty"`
	Runs       []string    `json:"runs,omitempty"`
	// Starts counts the starts of each container before the latest edit, by POD-UID/CONTAINER.
	Starts map[string]int32 `json:"starts,omitempty"`
	// WasFailing is set if the workload kept crashing, or waited for data, under the last good revision too.
	WasFailing bool `json:"wasFailing,omitempty"`
	// Listened is set if the workload accepted connections before the edit, and must therefore do so again.
	Listened bool `json:"listened,omitempty"`
	// Frontends has the container behind each port of a Service or of the host that did so.
	Frontends map[string]string `json:"frontends,omitempty"`
	// Config is set if the edit has changed a ConfigMap or Secret that the pods use.
	Config bool `json:"config,omitempty"`
	// Data describes the volume that a new container could change, if there is one.
	Data string `json:"data,omitempty"`
	// Images are the IDs of the images that ran before, if the edits have changed only the configuration. Such an
	// image that fails in its startup has rejected the configuration, which is no risk to Data.
	Images []string `json:"images,omitempty"`
	// Readers are the containers that get the changed configuration. The others only repeat what they did before.
	Readers []string `json:"readers,omitempty"`
	// Foreign is set for a workload of another application; see [Trial.Follow].
	Foreign bool `json:"foreign,omitempty"`
	// Job is zero for the other kinds.
	Job JobRun `json:"job,omitzero"`

	// changing is [User.Changing].
	changing bool
	clocks   clocks
	// goneSince is when a Job was first found missing, or zero.
	goneSince time.Time
	// waitsForData is whether all new pods waited for another workload's data at the last observation.
	waitsForData bool
	// accepts is whether a new pod accepted a connection at the last observation. refusal is set if one had to.
	accepts bool
	refusal *symptom
}

// A Failure is why a rollout has failed.
type Failure struct {
	Object  health.Object `json:"object"`
	Message string        `json:"message"`
	Pod     string        `json:"pod,omitempty"`
	Log     health.Log    `json:"log,omitzero"`
}

// A Wait is a workload that prolongs a trial without a deadline.
type Wait struct {
	Object  health.Object
	Message string
	// Remedy is what the owner must do. It is empty for a Job, which ends automatically.
	Remedy shellword.Remedy
}

// Waits returns the waits that the last observation has found. t may be nil.
func (t *Trial) Waits() []Wait {
	if t == nil {
		return nil
	}
	return t.waits
}

// IsChanging reports whether the pods that the edits have started are not known to work. t may be nil.
func (t *Trial) IsChanging() bool { return t != nil && !t.Healthy && !t.isStable }

// Begin returns the trial of an edit that is about to be applied. It continues previous, which may be nil.
func (c *Cluster) Begin(ctx context.Context, e Edit, previous *Trial, s *Snapshot) (*Trial, error) {
	storage := storageOf(slices.Concat(e.After, e.Before))
	if storage == "" {
		var err error
		if storage, err = c.operatorStorage(ctx, e.After); err != nil {
			return nil, err
		}
	}
	t := begin(e, previous, storage, s)
	t.Ports = c.watchedPorts(e, previous)
	if err := c.noteListeners(ctx, t, e, s); err != nil {
		return nil, err
	}
	t.RemovedServices = removedServices(e, previous)
	return t, nil
}

// begin is Begin for an application whose volume storage describes.
func begin(e Edit, previous *Trial, storage string, s *Snapshot) *Trial {
	t := &Trial{Timeout: e.Timeout, Seamless: previous == nil && e.changesOnlyWorkloads()}
	if previous != nil {
		// A rollback undoes both edits, so whatever the first did to data still counts.
		t.Ran = previous.Ran
		t.Crashed = previous.Crashed
		for _, m := range previous.Members {
			t.Members = append(t.Members, new(*m))
		}
		t.forget(e.Removed())
	}
	if task := e.task(); task != "" {
		t.Ran = cmp.Or(t.Ran, task+mayHaveChangedData)
		t.Seamless = false
	}

	for _, effect := range e.Effects() {
		object := ObjectOf(effect.Document.Key)
		w := s.workloads[object]
		isNew := t.find(object) == nil
		m := t.member(object, w)
		if w != nil {
			m.Starts = w.starts()
			m.WasFailing = m.WasFailing || (isNew && !effect.Foreign && e.wasFailing(w, s.now))
		}
		m.Foreign = effect.Foreign
		m.Config = m.Config || effect.ChangesConfig
		if !e.Restart {
			m.addRisk(e.riskOf(effect, storage), e.changesOnlyConfig(effect), w)
			m.Readers = sets.List(e.readersOf(effect.Document).Insert(m.Readers...))
		}
		m.changing = false
		m.clocks = clocks{}
		t.Seamless = t.Seamless && m.Data == ""
	}
	t.watchJobs(e, previous, s)
	return t
}

// addRisk records the data that an edit lets new containers change. w is nil for a new workload.
func (m *Member) addRisk(data string, onlyConfig bool, w *workload) {
	isFirstRisk := m.Data == "" && data != ""
	m.Data = cmp.Or(m.Data, data)
	switch {
	case !onlyConfig || w == nil:
		m.Images = nil
	case isFirstRisk:
		m.Images = w.imageIDs()
	}
}

// find returns the member for a workload, or nil.
func (t *Trial) find(object health.Object) *Member {
	for _, m := range t.Members {
		if m.Object == object {
			return m
		}
	}
	return nil
}

// member returns the member for a workload, which it adds if necessary. w is nil for a new workload.
func (t *Trial) member(object health.Object, w *workload) *Member {
	if m := t.find(object); m != nil {
		return m
	}

	m := &Member{Object: object}
	if w != nil {
		m.Ready = CountReady(w.pods())
		m.Generation = w.generation
		for _, pod := range w.pods() {
			m.Pods = append(m.Pods, pod.UID)
			m.Runs = append(m.Runs, runsOf(pod)...)
		}
	}
	t.Members = append(t.Members, m)
	return m
}

// Backdate corrects a trial that has begun after its edit was applied: the present pods may be the edit's.
func (t *Trial) Backdate() {
	t.Seamless = false
	for _, m := range t.Members {
		*m = Member{Object: m.Object, Ready: m.Ready, Listened: m.Listened, Frontends: m.Frontends, Config: m.Config, Data: m.Data, Foreign: m.Foreign, Job: m.Job}
		m.Job.Earlier = ""
	}
}

// Watch adds the Deployments, StatefulSets, DaemonSets and Jobs among docs, which were applied at a time.
func (t *Trial) Watch(docs []manifest.Document, applied time.Time) {
	for _, d := range docs {
		switch object := ObjectOf(d.Key); {
		case IsLongRunning(d.Key):
			t.member(object, nil)
		case IsJob(d.Key) && t.find(object) == nil:
			t.member(object, nil).Job.Since = applied
		}
	}
}

// forget stops watching the workloads among docs.
func (t *Trial) forget(docs []manifest.Document) {
	t.Members = slices.DeleteFunc(t.Members, func(m *Member) bool {
		return slices.ContainsFunc(docs, func(d manifest.Document) bool { return ObjectOf(d.Key) == m.Object })
	})
}

// DataRisk says what may have changed data, or returns "". The trial must just have been observed.
func (t *Trial) DataRisk() string { return cmp.Or(t.Ran, t.imminent) }

// noteStarts records whether a container that could change data has started, or is about to.
func (t *Trial) noteStarts(s *Snapshot) {
	t.imminent = ""
	for _, m := range t.Members {
		w := s.workloads[m.Object]
		if w == nil || m.Data == "" {
			continue
		}
		risk := "the new version may have changed the data in " + m.Data
		if m.hasNewRun(w, s.now) {
			t.Ran = cmp.Or(t.Ran, risk)
		}
		if len(m.Images) == 0 && w.generation != m.Generation && w.desired > 0 && !w.awaitsOwner() && !s.symptomOf(w).cannotStart() {
			t.imminent = risk
		}
	}
}

// hasNewRun reports whether a container has started with the new template or configuration.
func (m *Member) hasNewRun(w *workload, now time.Time) bool {
	for _, pod := range w.pods() {
		// A pod from before the edit that restarts, as after a reboot, still runs the old version.
		if slices.Contains(m.Pods, pod.UID) && !m.Config {
			continue
		}
		harmless := slices.Concat(m.Runs, m.harmlessRuns(pod, now))
		for _, id := range runsOf(pod) {
			if !slices.Contains(harmless, id) {
				return true
			}
		}
	}
	return false
}

// changesOnlyWorkloads reports whether the old pods serve as before until the edit replaces them. Labels do
// not count, because a chart's version is in those of all its objects.
func (e Edit) changesOnlyWorkloads() bool {
	withoutLabels := func(d manifest.Document) runtime.Object {
		d.Object = d.Object.DeepCopyObject()
		d.Meta().SetLabels(nil)
		return d.Object
	}
	return len(e.Added())+len(e.Removed()) == 0 && !slices.ContainsFunc(e.Changed(), func(c manifest.Edit) bool {
		return !IsLongRunning(c.New.Key) && !equality.Semantic.DeepEqual(withoutLabels(c.Old), withoutLabels(c.New))
	})
}
