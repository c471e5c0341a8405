package writers

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"golang.org/x/time/rate"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
)

// Declarations are the long-running workloads in the active revisions of all applications. They are immutable.
type Declarations struct {
	// Workloads has the workloads in files, and those of releases that are not being changed.
	Workloads map[workload.Key]Declaration
	// Releases has the annotations of the HelmChart of each release.
	Releases map[types.NamespacedName]map[string]string
	// Incomplete is set while Workloads omits workloads that may be missing from the API too.
	Incomplete bool
}

// A Declaration is a workload in an active revision.
type Declaration struct {
	manifest.Document
	// Release is empty unless a chart has rendered the document.
	Release types.NamespacedName
	// Pending is set until the document has been applied to the API.
	Pending bool
}

// Releases reads Helm's records of releases. [helmchart.Controller] describes the methods.
type Releases interface {
	Replaces(ctx context.Context, release types.NamespacedName, added, removed manifest.Key) (bool, error)
	HasBoth(ctx context.Context, release types.NamespacedName, a, b manifest.Key) (bool, error)
	Upcoming(ctx context.Context, release types.NamespacedName, key manifest.Key) (runtime.Object, error)
}

// Config configures an Arbiter. All fields but Enforced are required.
type Config struct {
	Client kubernetes.Interface
	// Declarations returns nil until the applications have been read.
	Declarations func() *Declarations
	// WillPrune is [applier.Applier.WillPrune].
	WillPrune func(manifest.Key, *metav1.PartialObjectMetadata) (bool, error)
	Releases  Releases
	// Enforced turns the one-writer rule on.
	Enforced  bool
	StateFile string
	Log       *slog.Logger
}

// An Arbiter is a [succession.Policy]. It is safe for concurrent use.
type Arbiter struct {
	cfg   Config
	store *store
	// sweeps limits the searches for obsolete reservations, each of which reads every workload that has one.
	sweeps *rate.Limiter
}

const sweepInterval = 10 * time.Minute

// New returns an Arbiter with the reservations in its state file. It fails if a newer release has written that file.
func New(cfg Config) (*Arbiter, error) {
	s, err := loadStore(cfg.StateFile, cfg.Log)
	if err != nil {
		return nil, err
	}
	return &Arbiter{cfg: cfg, store: s, sweeps: rate.NewLimiter(rate.Every(sweepInterval), 1)}, nil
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
	f, err := a.observe(ctx, c)
	d := decide(f)

	for _, pod := range d.evict {
		a.evict(ctx, pod)
	}
	a.store.update(d.release, nil)

	if d.wait != nil {
		return d.wait, nil // the facts that could not be read can only add reasons to wait
	}
	return nil, err
}

// evict deletes a pod that another pod waits for. A failure is only logged, because the next check of the waiting pod repeats it.
func (a *Arbiter) evict(ctx context.Context, pod *v1.Pod) {
	// The UID protects the next pod of a StatefulSet, which has the same name.
	options := metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &pod.UID}}
	switch err := a.cfg.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, options); {
	case apierrors.IsNotFound(err), apierrors.IsConflict(err):
		// Its controller has deleted the pod first.
	case err != nil:
		a.cfg.Log.Warn("cannot delete an outdated pod", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	default:
		a.cfg.Log.Info("deleted an outdated pod, because a newer pod needs its data", "pod", pod.Namespace+"/"+pod.Name)
	}
}

// Started implements [succession.Policy]. It reserves the pod's data for its workload.
func (a *Arbiter) Started(ctx context.Context, w succession.Writer) {
	existing := a.store.reservations()
	missing := existing.missing(w.Workload, w.Data)
	if !hasController(w.Workload) || len(missing) == 0 {
		return
	}

	const timeout = 5 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r := a.newReader()
	var added []reservation
	for _, data := range r.reservable(ctx, w.Workload, missing) {
		added = append(added, reservation{w.Workload, data})
	}

	// Only a new reservation makes the file grow, so an idle node needs no search.
	var removed reservations
	if len(added) > 0 && a.sweeps.Allow() {
		removed = r.obsolete(ctx, existing, w.Workload.Namespace)
	}
	a.store.update(removed, added)
}

// obsolete returns the reservations whose workloads no longer ask for their data. A pod of namespace waits for the
// result, and one StatefulSet can name millions of locations. So a workload of another namespace loses its
// reservations only if it asks for no pod at all.
func (r reader) obsolete(ctx context.Context, all reservations, namespace string) reservations {
	written := map[workload.Key]sets.Set[poddata.Location]{}
	return slices.DeleteFunc(all, func(old reservation) bool {
		owner, err := r.workload(ctx, old.Workload)
		switch {
		case err != nil:
			return old.Workload.IsValid()
		case old.Workload.Namespace != namespace:
			return owner.desired().replicas > 0
		case written[old.Workload] == nil:
			written[old.Workload] = sets.New(owner.desired().written()...)
		}
		return written[old.Workload].Has(old.Data)
	})
}
