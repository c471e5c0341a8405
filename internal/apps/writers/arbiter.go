package writers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// The backoff of the decision whether an upgraded node adopts the rule.
const minBackoff, maxBackoff = 250 * time.Millisecond, time.Minute

var errUndeclared = errors.New("the applications have not been read yet")

// Declarations are what the active revisions of all applications say. They are immutable.
type Declarations struct {
	// Workloads has the servers in files, and those of releases that are not being changed.
	Workloads map[workload.Key]Declaration
	// Releases has the annotations of the HelmChart of each release.
	Releases map[types.NamespacedName]map[string]string
	// Incomplete is set while workloads are missing that the API may lack too.
	Incomplete bool
}

// A Declaration is a server in an active revision.
type Declaration struct {
	manifest.Document
	// Release is empty if the owner has written the document.
	Release types.NamespacedName
	// Pending is set while the document is on its way to the API.
	Pending bool
}

// Releases knows of the unfinished changes of Helm releases. [helmchart.Controller] describes the methods.
type Releases interface {
	Replaces(ctx context.Context, release types.NamespacedName, added, removed manifest.Key) (bool, error)
	Upcoming(ctx context.Context, release types.NamespacedName, key manifest.Key) (runtime.Object, error)
}

// Config configures an Arbiter. All fields but Enforced and Releases are required.
type Config struct {
	Client kubernetes.Interface
	// Declarations returns nil until the applications have been read.
	Declarations func() *Declarations
	// WillPrune is [applier.Applier.WillPrune].
	WillPrune func(manifest.Key, *metav1.PartialObjectMetadata) (bool, error)
	// Releases is nil on a node that installs no charts.
	Releases Releases
	// Enforced says whether servers wait for each other. If it is nil, they do unless a workload would have
	// waited when the node was upgraded.
	Enforced  *bool
	StateFile string
	Log       *slog.Logger
}

// An Arbiter is a [succession.Policy]. It is safe for concurrent use.
type Arbiter struct {
	cfg   Config
	state *state
}

// New returns an Arbiter with the places in its state file. It fails if a newer release has written that file.
func New(cfg Config) (*Arbiter, error) {
	s, err := loadState(cfg.StateFile, cfg.Log)
	if err != nil {
		return nil, err
	}
	return &Arbiter{cfg: cfg, state: s}, nil
}

func (a *Arbiter) enforces() bool {
	if a.cfg.Enforced != nil {
		return *a.cfg.Enforced
	}
	return a.state.adoption().Adopted
}

// Run decides once whether an upgraded node adopts the rule. It returns nil when ctx is done.
func (a *Arbiter) Run(ctx context.Context) error {
	for attempt := 1; a.cfg.Enforced == nil && a.state.adoption() == (adoption{}); attempt++ {
		if err := a.adopt(ctx); err != nil {
			a.cfg.Log.Debug("cannot decide yet whether to allow only one writer", "err", err)
			if !retry.Sleep(ctx, retry.Backoff(attempt, minBackoff, maxBackoff)) {
				break
			}
		}
	}
	<-ctx.Done()
	return nil
}

// adopt records whether any workload would wait, as it is in the API or in its application's files.
func (a *Arbiter) adopt(ctx context.Context) error {
	q := a.newQuery()
	if q.declared == nil || q.declared.Incomplete {
		return errUndeclared
	}
	live, err := workloads.List(ctx, a.cfg.Client, "")
	if err != nil {
		return err
	}
	dirs, err := a.Directories(ctx)
	if err != nil {
		return err
	}

	p := prediction{dirs: dirs, claims: live.Claims}
	for _, autoscaler := range live.Autoscalers {
		p.add(autoscaler)
	}
	for _, pod := range live.Pods {
		if metav1.GetControllerOf(pod) != nil && workload.Of(pod).Kind == kindPod { // the mirror of a static pod
			p.add(pod)
		}
	}
	ofApplications := sets.New[workload.Key]()
	for _, key := range q.addAll(live) {
		w, err := q.workload(ctx, key)
		if err != nil {
			return err
		}
		if w.ofApplication {
			ofApplications.Insert(key)
		}
		if !w.shares {
			p.add(w.object)
			p.add(w.declaration.Object)
		}
	}

	result := adoption{Adopted: true}
	for _, c := range p.conflicts() {
		if c.key.Kind == kindPod || ofApplications.HasAny(c.key, c.first) {
			result = adoption{DeclinedFor: c.key.String()}
			break
		}
	}
	a.state.setAdoption(result)
	return nil
}

// Directories implements [succession.Policy].
func (a *Arbiter) Directories(ctx context.Context) (poddata.Directories, error) {
	volumes, err := a.cfg.Client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list PersistentVolumes: %w", err)
	}
	dirs := poddata.Directories{}
	for i := range volumes.Items {
		volume := &volumes.Items[i]
		isReleased := volume.Status.Phase == v1.VolumeReleased || volume.Status.Phase == v1.VolumeFailed
		if ref := volume.Spec.ClaimRef; ref != nil && !isReleased {
			dirs.Add(types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}, volume)
		}
	}
	return dirs, nil
}

// Check implements [succession.Policy]. It may delete outdated pods.
func (a *Arbiter) Check(ctx context.Context, c succession.Candidate) (*succession.Wait, error) {
	d := decision{query: a.newQuery(), Candidate: c}
	var waits []*succession.Wait
	var errs []error
	note := func(wait *succession.Wait, err error) {
		if wait != nil {
			waits = append(waits, wait)
		}
		errs = append(errs, err)
	}

	for _, other := range c.Others {
		note(d.awaitRemoval(ctx, other))
	}
	if a.enforces() && isServer(c.Writer) {
		for _, other := range c.Others {
			note(d.awaitPod(ctx, other))
		}
		note(d.awaitPlace(ctx))
		note(d.awaitFirstReplica(ctx))
	}
	if len(waits) == 0 {
		return nil, errors.Join(errs...)
	}

	// A lasting wait says more, and must not seem to end whenever the other workload restarts.
	slices.SortFunc(waits, compareWaits)
	return waits[0], nil
}

// Started implements [succession.Policy].
func (a *Arbiter) Started(ctx context.Context, w succession.Writer) {
	if !hasController(w.Workload) || len(a.state.unplaced(w.Workload, w.Data)) == 0 {
		return
	}

	// A new place is rare, so this is the time to forget those that have been given up.
	const timeout = 5 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	q := a.newQuery()
	abandoned := slices.DeleteFunc(a.state.places(), func(p place) bool {
		holder, err := q.workload(ctx, p.Workload)
		return err != nil || slices.Contains(holder.desired().written(), p.Data)
	})
	a.state.update(abandoned, w.Workload, w.Data)
}
