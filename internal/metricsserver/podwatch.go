package metricsserver

import (
	"context"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiwatch"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
)

// Field selectors of pods.
const (
	runningPods = "status.phase=Running"
	// activePods are those that can have usage: bound to a node, and pending or running.
	activePods = "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed,status.phase!=Unknown"
)

// widenTimeout is how long a request waits for the list of active pods.
const widenTimeout = 20 * time.Second

type podWatcher = apiwatch.Watcher[inventory.PartialPod, *inventory.PartialPod]

// A podWatch fills the inventory of pods. It begins with the running pods, which suffice for
// metrics.k8s.io, and widens to all active pods when a client first needs them. It never narrows
// again, because each change costs a list.
type podWatch struct {
	narrow, wide *podWatcher
	widen        func()
	widened      chan struct{} // closed by widen
}

// newPodWatch returns a podWatch. cfg.MetadataOnly applies until it widens.
func newPodWatch(cfg apiwatch.Config, pods *inventory.Pods) *podWatch {
	w := &podWatch{widened: make(chan struct{})}
	w.widen = sync.OnceFunc(func() { close(w.widened) })

	cfg.Path = "/api/v1/pods"
	cfg.FieldSelector = runningPods
	w.narrow = apiwatch.New(cfg, pods)

	cfg.FieldSelector = activePods
	cfg.MetadataOnly = false
	w.wide = apiwatch.New(cfg, pods)
	return w
}

// Run watches until ctx is done.
func (w *podWatch) Run(ctx context.Context) error {
	if !w.isWide() {
		w.runNarrow(ctx)
	}
	return w.wide.Run(ctx)
}

func (w *podWatch) runNarrow(ctx context.Context) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	watcher.Go(func() { _ = w.narrow.Run(ctx) }) // It returns nil.
	select {
	case <-w.widened:
	case <-ctx.Done():
	}
}

func (w *podWatch) isWide() bool {
	select {
	case <-w.widened:
		return true
	default:
		return false
	}
}

// hasActivePods reports whether the inventory has all active pods, with their specs and statuses.
func (w *podWatch) hasActivePods() bool {
	select {
	case <-w.wide.Synced():
		return true
	default:
		return false
	}
}

// Ready returns an error until either watch has listed its pods.
func (w *podWatch) Ready() error {
	err := w.narrow.Ready()
	if err != nil && w.isWide() {
		return w.wide.Ready()
	}
	return err
}

// awaitActive waits until the inventory has all active pods, with their specs and statuses.
func (w *podWatch) awaitActive(ctx context.Context) error {
	w.widen()
	select {
	case <-w.wide.Synced():
	case <-time.After(widenTimeout):
	case <-ctx.Done():
	}
	if err := w.wide.Ready(); err != nil {
		return apierrors.NewServiceUnavailable(err.Error())
	}
	return nil
}
