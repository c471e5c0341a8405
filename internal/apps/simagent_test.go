package apps

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

var errKilled = errors.New("the agent was killed")

// A simAgent is one process of the agent: the real Controller and Pinner, with their applier and store.
type simAgent struct {
	*Controller
	w *world
	// stop ends the process, and waits for its goroutines.
	stop func()
	// writesLeft counts down the writes until the process is killed. It is negative while no kill is planned.
	writesLeft int

	// applied is what desired was at the last reconcile.
	desired, applied applier.Desired
	// dirty is set from desiredAt until desired has been applied.
	dirty          bool
	desiredAt      time.Time
	reconciled     notify.Signal
	held, problems []health.Problem
}

func (w *world) startAgent() {
	g := &simAgent{w: w, writesLeft: -1, reconciled: notify.NewSignal()}
	log := slog.New(slog.DiscardHandler)
	pins := pinning.New(pinning.Config{Enabled: true, Kubelet: simImages{w}, Pods: simCore{w: w}, Log: log})
	cluster := &rollout.Cluster{Client: simClient{w: w}, PortConflicts: w.portConflicts, LogTail: func(context.Context, health.Problem) string { return "" }}
	if w.host != nil {
		cluster.Client = storyClient{simClient{w: w}}
	}
	g.Controller = New(Config{
		Cluster: cluster,
		Checks: preflight.New(preflight.Config{
			Instance:  &instance.Instance{Root: w.dir},
			Settings:  nodeconfig.Config{RestartOnChange: &w.restartOnChange},
			Cluster:   cluster,
			Disks:     simFacts{w: w},
			DryRun:    w.dryRun,
			DryRunPod: admitPod,
		}, simFacts{w: w}),
		Applier:     simApplier{g},
		Pins:        pins,
		Metadata:    simMetadata{w: w},
		Parser:      w.parser,
		StateDir:    w.dir,
		AppliedFile: filepath.Join(w.dir, "applied.json"),
		Automatic:   w.automatic,
		Log:         log,
		Rescan:      func(context.Context) error { return nil },
		Report: func(held []manifest.Problem, problems []health.Problem) {
			defer w.lock()()
			g.held = held
			g.problems = problems
			w.noteTriggers(slices.Concat(held, problems))
		},
	})
	if w.host != nil {
		g.cfg.Checks.Data.MissingDisk = func(path string) *presence.MissingDiskError {
			defer w.lock()()
			return w.host.missingDisk(path)
		}
	}
	g.store = simStore{g}

	ctx, cancel := context.WithCancel(w.t.Context())
	var running errgroup.Group
	running.Go(func() error { return g.Run(ctx) })
	running.Go(func() error { return pins.Run(ctx) })
	g.stop = func() {
		cancel()
		if err := running.Wait(); err != nil {
			w.t.Error(err)
		}
	}
	w.agent = g
	w.scan()
}

// simFacts is the [preflight.Agent] and the [preflight.Disks] of a node whose store has room, and whose images have no user.
type simFacts struct {
	preflight.NoAgent
	w *world
}

func (f simFacts) ImageVolumes(ctx context.Context, image string) ([]string, error) {
	return f.w.imageVolumes(ctx, image)
}

func (f simFacts) AwaitedHostDisk(_ context.Context, path, _ string) *health.Problem {
	defer f.w.lock()()
	if f.w.host == nil || f.w.host.checkMounted(path) == nil {
		return nil
	}
	return &health.Problem{Message: f.w.host.checkMounted(path).Error(), Hint: "mount the disk"}
}

func (simFacts) AwaitedClaimDisk(context.Context, *v1.PersistentVolume, *v1.PersistentVolumeClaim, string) *health.Problem {
	return nil
}

// planKill kills the agent before one of its next writes.
func (w *world) planKill() {
	if writes := 1 + w.rand.IntN(12); w.agent.writesLeft < 0 {
		w.agent.writesLeft = writes
	}
}

func (w *world) killAgent() {
	w.agent.writesLeft = 0
	w.unlocked(w.agent.stop)
}

// survives reports whether the process lives to make one more write.
func (g *simAgent) survives() bool {
	if g.writesLeft > 0 {
		g.writesLeft--
	}
	return g.writesLeft != 0
}

// simStore retains the saved records in memory, and passes them through the real Store when they are loaded.
type simStore struct{ agent *simAgent }

func (simStore) Locked() bool { return false }

func (s simStore) Save(records map[string]*revision.Record) error {
	w := s.agent.w
	defer w.lock()()
	if !s.agent.survives() {
		return errKilled
	}
	for _, a := range w.apps {
		if r := records[a.name]; r != nil {
			a.onSave(copyRecord(r))
		} else {
			a.require(a.record == nil, "a record outlives a short absence of its files")
		}
	}
	return nil
}

func (s simStore) Load(parser *manifest.Parser) (map[string]*revision.Record, error) {
	w := s.agent.w
	defer w.lock()()
	records := map[string]*revision.Record{}
	for _, a := range w.apps {
		if a.record == nil {
			return nil, fs.ErrNotExist
		}
		records[a.name] = a.record
	}

	var store revision.Store
	data, err := store.Encode(records)
	if err != nil {
		return nil, err
	}
	return store.Decode(data, parser)
}

// copyRecord copies the parts of a record that the Controller changes in place.
func copyRecord(r *revision.Record) *revision.Record {
	r = clone(r)
	r.Active = clone(r.Active)
	r.Fallback = clone(r.Fallback)
	r.Rollback = clone(r.Rollback)
	r.Trial = clone(r.Trial)
	return r
}

func clone[T any](value *T) *T {
	if value == nil {
		return nil
	}
	return new(*value)
}

// simApplier applies the desired documents at the next tick.
type simApplier struct{ agent *simAgent }

func (s simApplier) Update(desired applier.Desired) {
	g := s.agent
	defer g.w.lock()()
	if g.survives() && !desired.Equal(g.desired) {
		g.desired = desired
		g.dirty = true
		g.desiredAt = time.Now()
	}
}

func (s simApplier) Reconciled() <-chan struct{} { return s.agent.reconciled }

func (s simApplier) IsApplied(d manifest.Document) bool {
	defer s.agent.w.lock()()
	return bytes.Equal(s.agent.w.applied[d.Key], d.Written)
}

func (s simApplier) IsFrozen(key manifest.Key) bool {
	defer s.agent.w.lock()()
	return s.agent.applied.Frozen.Has(key)
}

func (simApplier) Rejection(manifest.Document) (manifest.Problem, bool) {
	return manifest.Problem{}, false
}

func (simApplier) Secret(manifest.Document) (*v1.Secret, error) { return nil, errors.ErrUnsupported }

func (s simApplier) Delete(_ context.Context, key manifest.Key) error {
	defer s.agent.w.lock()()
	if !s.agent.survives() {
		return errKilled
	}
	if a := s.agent.w.app(key.Name); key.Name == a.name {
		a.deployment = nil
		a.exit()
		a.pods = nil
	} else {
		a.worker = nil
	}
	return nil
}

// reconcile applies and prunes. Like server-side apply, it leaves the fields alone that no document sets.
func (g *simAgent) reconcile() {
	w := g.w
	for _, d := range g.desired.Documents {
		if g.desired.Frozen.Has(d.Key) {
			continue
		}
		switch obj := d.Object.(type) {
		case *v1.ConfigMap:
			w.app(obj.Name).config = obj
		case *v1.PersistentVolumeClaim:
			w.host.provision(obj)
		case *appsv1.Deployment:
			a := w.app(obj.Name)
			if obj.Name != a.name {
				a.worker = obj
				break
			}
			a.require(obj.Spec.Template.Spec.Containers[0].Image == a.tag, "rule 3: a change passes its checks before it is applied")
			a.require(bytes.Equal(w.applied[d.Key], d.Written) || len(w.validateUpdate(d)) == 0, "rule 3: an edit that the API rejects is not applied")
			if a.deployment == nil {
				a.deployment = new(*obj)
				a.deployment.UID = types.UID(a.name)
				a.deployment.Generation = 1
				// The real applier needs only milliseconds, and the API has whole seconds.
				a.deployment.CreationTimestamp = metav1.NewTime(g.desiredAt.Truncate(time.Second))
			} else if !bytes.Equal(w.applied[d.Key], d.Written) || (*a.deployment.Spec.Replicas != *obj.Spec.Replicas && setsReplicas(d)) {
				a.deployment.Spec.Template.Spec = obj.Spec.Template.Spec
				if setsReplicas(d) {
					a.deployment.Spec.Replicas = obj.Spec.Replicas
				}
				a.deployment.Generation++
			}
		}
		w.applied[d.Key] = d.Written
	}

	for key := range w.applied {
		_, isDesired := rollout.Find(g.desired.Documents, key)
		if !isDesired && !g.desired.Frozen.Has(key) && key.Kind != "PersistentVolumeClaim" {
			a := w.app(key.Name)
			a.require(a.absent, "rule 1: only an application without files is pruned")
			a.config = nil
			a.deployment = nil
			a.worker = nil
			delete(w.applied, key)
		}
	}
	g.applied = g.desired
	g.dirty = false
	g.reconciled.Notify()
}
