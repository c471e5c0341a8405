// Package ondemand is the dynamic provisioner of directory volumes. It creates one for each claim
// that the scheduler assigns to this node, expands it, deletes it after its release, and publishes
// the available capacity as CSIStorageCapacity objects.
//
// It is level-triggered. Each sync reads the pools (package dirpool) and the informers, joins them
// by volume name, and executes one step for each volume: plan.go decides, apply.go acts. It
// therefore resumes after a crash at any point, and detects a directory without a PersistentVolume
// as well as the reverse.
//
// Run's goroutine performs the syncs; volumes are cloned and purged in the background.
package ondemand

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/telemetry"
)

const (
	// syncPeriod bounds the time to detect a change that only the disk shows: free space, or a manually
	// removed directory. It equals the CSI external-provisioner's capacity poll interval.
	syncPeriod  = time.Minute
	firstRetry  = 250 * time.Millisecond
	apiTimeout  = 30 * time.Second // for one step
	diskTimeout = 10 * time.Second // for reading one pool
)

// Config configures a Provisioner. Fields are required unless noted.
type Config struct {
	Client   kubernetes.Interface
	NodeName string
	// Namespace contains the CSIStorageCapacity objects. It is unused with SingleNode.
	Namespace string
	// SingleNode indicates that the cluster has no other node. No capacity is published, a claim
	// that does not fit waits instead of being rescheduled, and all access modes and binding modes
	// are supported.
	SingleNode bool
	// PodName and PodUID identify the pod in Namespace that runs this provisioner. It owns the
	// CSIStorageCapacity objects, so that they are deleted with it. Default: the Node owns them.
	PodName, PodUID string
	// Command is optional; see [lifecycle.Node].
	Command shellword.Line
	// PodsDir is the kubelet's pods directory, which shows the volumes that containers use.
	PodsDir string
	// CheckHostDir, if not nil, returns an error if mountDir is no longer the host's hostDir. Such a pool is not used.
	CheckHostDir func(hostDir, mountDir string) error
	// PVsAsOf, if not nil, returns the node's local and hostPath PersistentVolumes without listing those of the
	// cluster. They must include every change up to the given version of one of them. It returns false if it cannot
	// ensure that.
	PVsAsOf func(context.Context, *corev1.PersistentVolume) ([]*corev1.PersistentVolume, bool)
	// Clone creates the directory of a clone from its source as of one instant, or returns why it cannot now. Its warnings
	// are for the claim's owner.
	Clone func(context.Context, CloneRequest) (warnings []string, _ error)
	// Pools identifies this node to its pools. Its ID defaults to NodeName.
	Pools dirpool.Node
	// NoErase leaves released volumes, the trash and unfinished purges as they are, even if space runs
	// out.
	NoErase bool
	// EvictionThreshold returns the free bytes below which a filesystem of that size is under
	// pressure. Default: the kubelet's.
	EvictionThreshold func(size int64) int64
	Events            record.EventRecorder
	// Conditions exports which PersistentVolumes need attention.
	Conditions telemetry.Conditions
	// Registerer may be nil, which disables metrics.
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// A Provisioner serves the directory classes of one node. Its methods are safe for concurrent use.
type Provisioner struct {
	cfg            Config
	pvs, claims    cache.SharedIndexInformer
	storageClasses cache.SharedIndexInformer // nil unless SingleNode
	changed        notify.Signal             // triggers a sync
	tenancy        lifecycle.Node            // decides which claim owns a volume's data
	requests       chan request
	meter          meter
	inventory      *diskprobe.Inventory // finds the other users of a directory
	purges         purger
	metrics        metrics

	// Only Run's goroutine uses these.
	placement   placement
	clones      cloner
	disk        reader
	trashClock  trashClock
	reported    map[string]string // the last reported error, by volume
	published   map[string]int64  // the capacity last published to the scheduler, in bytes by class
	refreshedAt time.Time
	// conditions are the exported conditions, by volume.
	conditions map[string]telemetry.VolumeCondition
	// capacities has the node's CSIStorageCapacity objects by name, as last written. It is nil if they must be listed.
	capacities map[string]*storagev1.CSIStorageCapacity
	// blockers maps a host path to the PersistentVolume that checkUnshared last found sharing its storage.
	blockers map[string]string
	// trashInUse indicates that the trash of some pool had a volume at the last sync.
	trashInUse bool
	// hasSpaceWarning indicates that some volume filled its filesystem at the last sync.
	hasSpaceWarning bool
	// renamed indicates that a PersistentVolume of an earlier name of the node was found.
	renamed bool

	mu      sync.Mutex // guards the fields below, whose values are replaced and never modified
	classes map[string]dirpool.Class
	entries []lifecycle.Status
	// orphans maps the path of each directory without a PersistentVolume to the directory's last claim.
	// Run's goroutine, its only writer, may read it without mu.
	orphans map[string]lifecycle.Tenant
	// readyErr is the error that Ready returns.
	readyErr error
}

// A request is an operator's command, which Run executes between two syncs.
type request struct {
	do     func(ctx context.Context) error
	result chan error // buffered
}

// New returns a Provisioner without classes.
func New(cfg Config) (*Provisioner, error) {
	changed := notify.NewSignal()
	tenancy := lifecycle.Node{Standalone: cfg.SingleNode, ID: cfg.Pools.ID, New: cfg.Pools.New, Command: cfg.Command}
	cfg.Pools.ID = cmp.Or(cfg.Pools.ID, cfg.NodeName)
	p := &Provisioner{
		cfg:        cfg,
		changed:    changed,
		requests:   make(chan request),
		metrics:    newMetrics(cfg.Registerer),
		tenancy:    tenancy,
		blockers:   map[string]string{},
		trashClock: trashClock{log: cfg.Log},
		meter:      meter{measured: changed},
		inventory:  diskprobe.NewWithConfig(diskprobe.Config{PodsDir: cfg.PodsDir}),
		placement:  placement{reservations: map[string]allowance{}, ceilings: map[string]allowance{}},
		clones:     cloner{clone: cfg.Clone, events: cfg.Events, finished: changed, failures: map[string]cloneFailure{}},
		purges:     purger{attempted: changed, slots: make(chan struct{}, parallelPurges), last: map[string]error{}},
		disk:       reader{node: cfg.Pools, checkHostDir: cfg.CheckHostDir, log: cfg.Log, timeout: diskTimeout},
		readyErr:   errors.New("directory volumes: not listed yet (they need the RBAC rules list and watch on persistentvolumeclaims and persistentvolumes)"),
	}
	if err := p.createInformers(); err != nil {
		return nil, fmt.Errorf("watch claims and volumes: %w", err)
	}
	return p, nil
}

// SetClasses replaces the classes, which are keyed by StorageClass name. The volumes of a removed
// class are left unchanged.
func (p *Provisioner) SetClasses(classes map[string]dirpool.Class) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.classes = maps.Clone(classes)
	p.changed.Notify()
}

func (p *Provisioner) currentClasses() map[string]dirpool.Class {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.classes
}

// Ready returns the reason why claims cannot be served, if any. Problems of a single class or
// volume are reported by Entries instead.
func (p *Provisioner) Ready() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.classes) == 0 {
		return nil
	}
	return p.readyErr
}

// Entries returns the status of each pool and each volume as of the last sync.
func (p *Provisioner) Entries() []lifecycle.Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.entries)
}

// Wipe erases the volume at a path of Entries if it has neither a PersistentVolume nor a claim. It
// returns once the deletion is irrevocable; the entry remains until the data is removed.
func (p *Provisioner) Wipe(ctx context.Context, path string) error {
	return p.execute(ctx, func(ctx context.Context) error { return p.wipe(ctx, path) })
}

// Takeover makes the pool at a host path this node's, as it is now. It erases nothing.
func (p *Provisioner) Takeover(ctx context.Context, hostDir string) error {
	for _, class := range p.currentClasses() {
		if filepath.Clean(class.HostDir) == filepath.Clean(hostDir) {
			return p.execute(ctx, func(context.Context) error { return p.cfg.Pools.Register(class.Pool()) })
		}
	}
	return fmt.Errorf("%q is not the hostDir of a directory class", hostDir)
}

// Refresh returns once Entries reflects what another process has changed in the pools.
func (p *Provisioner) Refresh(ctx context.Context) error {
	return p.execute(ctx, func(context.Context) error { return nil })
}

// execute calls do on Run's goroutine. When execute returns, Entries reflects the result.
func (p *Provisioner) execute(ctx context.Context, do func(context.Context) error) error {
	r := request{do, make(chan error, 1)}
	select {
	case p.requests <- r:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-r.result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Run blocks until ctx is done, and then returns nil. It makes no API request until a class is
// configured, and so needs no permissions before that.
func (p *Provisioner) Run(ctx context.Context) error {
	for len(p.currentClasses()) == 0 {
		select {
		case <-p.changed:
		case <-ctx.Done():
			return nil
		}
	}

	var informers sync.WaitGroup
	defer informers.Wait()
	defer p.purges.running.Wait()
	defer p.clones.stop()
	defer p.meter.running.Wait()
	defer p.trashClock.stop()
	defer p.withdraw(context.WithoutCancel(ctx))

	var synced []cache.InformerSynced
	for _, informer := range []cache.SharedIndexInformer{p.pvs, p.claims, p.storageClasses} {
		if informer != nil {
			informers.Go(func() { informer.RunWithContext(ctx) })
			synced = append(synced, informer.HasSynced)
		}
	}

	if !cache.WaitForCacheSync(ctx.Done(), synced...) {
		return nil
	}
	for failures := 0; ctx.Err() == nil; {
		backoff := syncPeriod
		if p.sync(ctx) {
			failures = 0
		} else {
			failures++
			backoff = retry.JitteredBackoff(failures, firstRetry, syncPeriod)
		}
		if p.hasSpaceWarning {
			backoff = min(backoff, warningCheckPeriod)
		}
		if p.trashInUse {
			backoff = min(backoff, trashCheckPeriod)
		}
		select {
		case <-p.changed:
			failures = 0 // the next error may be a new one, and must not inherit a long backoff
		case <-time.After(backoff):
		case r := <-p.requests:
			err := r.do(ctx)
			p.sync(ctx)
			r.result <- err
		case <-ctx.Done():
		}
	}
	return nil
}

// observe reads the pools and the informers.
func (p *Provisioner) observe(ctx context.Context) ([]*pool, []*volume) {
	p.clones.collect()
	pools := p.readPools(ctx)
	for _, pool := range pools {
		p.clones.reserveIn(pool)
	}
	p.trashClock.advance(pools)
	pvs, claims := p.objects()
	volumes := join(pools, pvs, claims)
	for _, v := range volumes {
		switch {
		case v.pv != nil && v.dir != nil && v.dir.Err == nil:
			v.stale = CheckPV(p.tenancy, v.pv, v.claim, v.dirName, v.dir.Record)
		case v.pv != nil && v.dir == nil:
			v.successor = successor(p.tenancy, v.pv, volumes)
		}
	}
	return pools, volumes
}

// sync executes the next step for every volume, and reports whether all succeeded.
func (p *Provisioner) sync(ctx context.Context) (ok bool) {
	pools, volumes := p.observe(ctx)
	p.clones.prune(volumes)
	ok = p.relievePressure(pools)
	p.reserveImages(pools)
	reported := map[string]string{}
	var entries []lifecycle.Status
	warnings := p.spaceWarnings(ctx, volumes)
	p.hasSpaceWarning = len(warnings) > 0
	readOnly := p.readOnlyVolumes(ctx, pools)
	conditions := map[string]telemetry.VolumeCondition{}
	for _, v := range volumes {
		s := decide(v)
		if p.cfg.NoErase && s.erases() {
			s = noAction
		}
		err := p.apply(ctx, s, v, pools)
		if err != nil {
			ok = false
		}
		switch {
		case ctx.Err() != nil:
			return false
		case errors.Is(err, errStale) || apierrors.IsConflict(err):
			err = nil // This is no failure: the next sync has the current state.
		case err != nil:
			reported[v.name] = err.Error()
			if reported[v.name] != p.reported[v.name] {
				p.reportFailure(s, v, err)
			}
		}
		status := v.status(s, err, p.tenancy)
		switch {
		case readOnly[v] && s != markStale && s != report:
			p.markReadOnly(v, &status)
			conditions[v.name] = telemetry.VolumeCondition{Class: status.Class, PV: status.PV, Reason: lifecycle.ReasonReadOnly}
		case err != nil && v.pv != nil:
			conditions[v.name] = telemetry.VolumeCondition{Class: status.Class, PV: status.PV, Reason: v.failureReason(s)}
		}
		if warning, ok := warnings[v]; ok && status.Code == "" && err == nil {
			warning.addTo(&status)
		}
		entries = append(entries, status)
	}

	entries = append(entries, p.explainUnserved(reported)...)
	p.reported = reported
	p.setConditions(conditions)
	left := map[string]int64{}        // the available bytes, by class
	publishable := map[string]int64{} // the bytes to publish, by class or alias
	for _, pool := range pools {
		left[pool.class] = available(pool, pools)
		for _, name := range append([]string{pool.class}, pool.Aliases...) {
			publishable[name] = p.placement.publishable(pool.class, left[pool.class])
		}
		entries = append(entries, pool.status(left[pool.class], p.tenancy))
	}

	p.metrics.observe(pools, left)
	err := p.publish(ctx, publishable)
	if err != nil && ctx.Err() == nil {
		p.cfg.Log.Warn("cannot publish storage capacity", "err", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()

	p.entries = entries
	p.orphans = orphans(volumes)
	p.readyErr = err
	return ok && err == nil
}

func (p *Provisioner) wipe(ctx context.Context, path string) error {
	pools, volumes := p.observe(ctx)
	for _, v := range volumes {
		switch {
		case v.dir == nil || v.hostPath() != path:
			continue
		case v.deleted:
			return p.expire(v)
		case v.pv != nil || v.claim != nil:
			return fmt.Errorf("%s belongs to PersistentVolume %s: delete that and its claim first", path, v.name)
		default:
			return p.apply(ctx, discard, v, pools)
		}
	}
	return fmt.Errorf("there is no directory volume at %s", path)
}
