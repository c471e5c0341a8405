// Package dra is the node's side of dynamic resource allocation. It calls DRA drivers to prepare the devices
// of a pod's ResourceClaims before the pod starts, and to unprepare them after the last pod that uses them has
// stopped.
//
//	Prepare:   verify the claim ─► record the pod ─► NodePrepareResources ─► record the devices
//	Unprepare: NodeUnprepareResources, if no other pod is recorded ─► remove the record
//
// The records are stored in upstream's checkpoint file. A claim is recorded before a driver hears of it
// and removed only after the driver has released it, and both calls are idempotent, so a crash at any
// point leaks no device. A pod finishes terminating only after its claims are unprepared.
//
// Goroutines: Prepare and Unprepare work in their callers' goroutines. Run starts two goroutines for each
// plugin (for its connection and its health reports), one for each absent driver whose ResourceSlices are to
// be deleted, and one that releases the claims of pods that were removed while the kubelet was not running.
// Run waits for all of them. On a node without drivers and claims, none remains after the start.
package dra

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// Config configures a Manager. The functions must be safe for concurrent use.
type Config struct {
	Dir    string // the kubelet's root directory
	Node   string
	Claims func(namespace string) kubeapi.ResourceClaims
	Slices kubeapi.ResourceSlices
	// Registered is closed when the Node exists. No ResourceSlice is read or deleted before.
	Registered <-chan struct{}
	// InUse reports whether a pod may be using its devices. It returns true while that is unknown.
	InUse func(types.UID) bool
	// Changed requests a sync of a pod: the health of one of its devices has changed, or a plugin
	// that it waits for has connected. It must not block.
	Changed func(types.UID)
	Metrics prometheus.Registerer
	Log     *slog.Logger

	// CallTimeout limits each call to a plugin or the API. Default 45s, as upstream.
	CallTimeout time.Duration
	// WipeDelay is how long a driver may be absent before its ResourceSlices are deleted. Default
	// 30s, as upstream.
	WipeDelay time.Duration
}

// A Manager prepares the claims of a node's pods. It is safe for concurrent use, but the calls of
// Prepare, Unprepare and CDIDevices for one pod must not overlap.
type Manager struct {
	cfg        Config
	metrics    *metrics
	checkpoint *checkpoint

	// spawn runs a function in a goroutine of Run. It is set before any plugin registers.
	spawn func(func(context.Context))

	mu struct {
		sync.Mutex
		claims map[types.NamespacedName]*claim
		// busy contains the claims that are being prepared or unprepared. The channel is closed afterwards.
		busy    map[types.NamespacedName]chan struct{}
		plugins map[string][]*plugin // by driver, oldest first
		// wipes contains, by driver, the pending deletions of an absent driver's ResourceSlices. Closing the
		// channel cancels the deletion.
		wipes   map[string]chan struct{}
		waiting sets.Set[types.UID] // pods that found no connected plugin
	}
}

// New returns a Manager with the claims of the checkpoint. A corrupt checkpoint is moved aside.
func New(cfg Config) (*Manager, error) {
	cfg.CallTimeout = cmp.Or(cfg.CallTimeout, 45*time.Second)
	cfg.WipeDelay = cmp.Or(cfg.WipeDelay, 30*time.Second)
	checkpoint, records, err := openCheckpoint(cfg.Dir, cfg.Log)
	if err != nil {
		return nil, fmt.Errorf("read the DRA checkpoint: %w", err)
	}
	m := &Manager{cfg: cfg, checkpoint: checkpoint}
	m.mu.claims = map[types.NamespacedName]*claim{}
	m.mu.busy = map[types.NamespacedName]chan struct{}{}
	m.mu.plugins = map[string][]*plugin{}
	m.mu.wipes = map[string]chan struct{}{}
	m.mu.waiting = sets.New[types.UID]()
	for _, r := range records {
		m.mu.claims[r.key()] = &claim{record: r}
	}
	m.metrics = newMetrics(cfg.Metrics, m.claimsInUse)
	return m, nil
}

// Run calls registry, which runs the plugin registry and so is the only caller of Register and
// Deregister. When registry returns, Run closes the plugins' connections and returns registry's error.
// Claims remain prepared.
func (m *Manager) Run(ctx context.Context, registry func(context.Context) error) error {
	var background sync.WaitGroup
	defer background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	m.spawn = func(f func(context.Context)) { background.Go(func() { f(ctx) }) }

	m.spawn(m.releaseOrphans)
	m.spawn(m.findAbsentDrivers)
	return registry(ctx)
}

// Problems reports a checkpoint that was damaged, until an operator removes that file.
func (m *Manager) Problems() []health.Problem {
	aside := m.checkpoint.aside()
	if _, err := os.Stat(aside); err != nil {
		return nil
	}
	return []health.Problem{{
		Code:     health.DRACheckpointDamaged,
		Severity: health.Warning,
		Object:   health.Node(m.cfg.Node),
		Message:  "the DRA checkpoint was damaged, so the drivers may not be asked to release the devices of the pods that ran at that time",
		Hint:     shellword.Remedyf("check the disk (dmesg) and reboot the host, which records the claims again; then remove %s to clear this warning", aside),
	}}
}

// notify reports changed pods. The caller must not have locked mu.
func (m *Manager) notify(pods sets.Set[types.UID]) {
	for uid := range pods {
		m.cfg.Changed(uid)
	}
}
