package podsource

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// APIConfig configures the source `api`.
type APIConfig struct {
	// Node is this node's name.
	Node string
	// Client lists and watches pods.
	Client *kubeapi.Client
	// Ready, if set, delays the first request until it is closed. Like upstream, the source waits
	// for the Node object, which admission needs.
	Ready <-chan struct{}
	// Restore, if set, returns the checkpointed pods. It is called once if the server is
	// unavailable at startup: after the first failed request or after RestoreAfter. A non-empty
	// result is delivered as desired.Restored. While the call blocks, deliveries from the server
	// are delayed.
	Restore func(ctx context.Context) []*corev1.Pod
	// RestoreAfter is how long to wait for the server before calling Restore. The default is 5 s.
	RestoreAfter time.Duration
	Deliver      Deliver
	Log          *slog.Logger
}

// API is the source of the pods that are bound to this node.
type API struct {
	cfg    APIConfig
	loop   *listwatch.Loop[*corev1.Pod]
	pods   *pending
	outage outage
	failed notify.Signal // a request has failed

	restored struct {
		sync.Mutex
		pods int // number of restored pods; 0 once the server has responded
	}
}

// NewAPI returns the source. Call Run to start it.
func NewAPI(cfg APIConfig) *API {
	cfg.RestoreAfter = cmp.Or(cfg.RestoreAfter, 5*time.Second)
	a := &API{cfg: cfg, pods: newPending(), failed: notify.NewSignal()}
	a.outage.log = cfg.Log.With("source", staticpod.SourceAPI)
	a.loop = a.newLoop(cfg.Client.Pods(metav1.NamespaceAll), !cfg.Client.NoWatchList)
	return a
}

// newLoop returns the loop that updates a.pods. Its lists are consistent reads, because the
// server's cache could lack a pod that is running here.
func (a *API) newLoop(client listwatch.Client[*corev1.PodList], stream bool) *listwatch.Loop[*corev1.Pod] {
	return listwatch.New(listwatch.Config[*corev1.Pod]{
		Source:        listwatch.Typed[*corev1.Pod](client),
		FieldSelector: fields.OneTermEqualSelector("spec.nodeName", a.cfg.Node).String(),
		Stream:        stream,
		Report:        a.report,
		Sink: &listwatch.Funcs[*corev1.Pod]{
			Keep:      listwatch.DropManagedFields[*corev1.Pod],
			OnReplace: a.pods.replace,
			OnPut:     a.pods.set,
			OnDelete:  func(pod *corev1.Pod) { a.pods.remove(pod.UID) },
		},
	})
}

// Problems reports an ongoing failure to read pods from the API server.
func (a *API) Problems() []health.Problem { return a.outage.problems() }

// A State describes a source's health for status output.
type State struct {
	// LastGood is the time of the last successful response: a list, an event or a healthy idle
	// watch. It is zero if there was none since startup.
	LastGood time.Time
	// Failed is the current error and Since its start. Failed is empty while the server responds.
	Failed string
	Since  time.Time
	// Pods is the number of pods bound to the node, including mirror pods, or the number of
	// restored pods.
	Pods int
	// Restored is true while checkpointed pods stand in for the server's.
	Restored bool
	// RestoredFrom is the time of the checkpoint. This package leaves it zero for the caller to
	// fill in.
	RestoredFrom time.Time
}

// State returns the source's current state.
func (a *API) State() State {
	a.restored.Lock()
	s := State{Pods: a.restored.pods, Restored: a.restored.pods > 0}
	a.restored.Unlock()
	if !s.Restored {
		s.Pods = a.pods.count()
	}
	a.outage.fillState(&s)
	return s
}

// Run delivers the full set and then deltas until ctx is done, and returns nil. Nothing is
// delivered while the server is unavailable, so existing pods continue to run. If the watch's resource
// version has expired, the full set is delivered again.
func (a *API) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		if a.waitReady(ctx) {
			a.loop.Run(ctx)
		}
	})
	if a.cfg.Restore != nil && !a.waitFirstSet(ctx) && ctx.Err() == nil {
		a.restore(ctx)
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-a.pods.wake:
			a.deliver(ctx)
		}
	}
}

func (a *API) waitReady(ctx context.Context) bool {
	if a.cfg.Ready == nil {
		return true
	}
	select {
	case <-a.cfg.Ready:
		return true
	case <-ctx.Done():
		return false
	}
}

// waitFirstSet waits for the first full set and reports whether it arrived.
func (a *API) waitFirstSet(ctx context.Context) bool {
	timeout := time.NewTimer(a.cfg.RestoreAfter)
	defer timeout.Stop()
	select {
	case <-a.pods.wake:
		a.pods.wake.Notify() // restore the signal for Run
		return true
	case <-a.failed:
	case <-timeout.C:
	case <-ctx.Done():
	}
	return false
}

// restore delivers the checkpointed pods.
func (a *API) restore(ctx context.Context) {
	pods := a.cfg.Restore(ctx)
	if len(pods) == 0 || ctx.Err() != nil {
		return
	}
	a.restored.Lock()
	a.restored.pods = len(pods)
	a.restored.Unlock()
	a.cfg.Deliver(ctx, desired.Delivery{Source: staticpod.SourceAPI, Kind: desired.Restored, Pods: pods})
}

func (a *API) deliver(ctx context.Context) {
	d, ok := a.pods.take(staticpod.SourceAPI)
	if !ok {
		return
	}
	a.restored.Lock()
	a.restored.pods = 0
	a.restored.Unlock()
	a.cfg.Deliver(ctx, d)
}

// report records the outcome of a request.
func (a *API) report(err error) {
	if err == nil {
		a.outage.end()
		return
	}
	a.outage.begin(err)
	a.failed.Notify()
}
