package provisioner

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/deleter"
	"github.com/holdfast-dev/holdfast/internal/provisioner/deleter/cleanupjob"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/discoverer"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/populator"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/reloader"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/ondemand"
	"github.com/holdfast-dev/holdfast/internal/provisioner/reconciler"
	"github.com/holdfast-dev/holdfast/internal/provisioner/reconciler/ledger"
	"github.com/holdfast-dev/holdfast/internal/provisioner/reconciler/nodetaint"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/internal/provisioner/telemetry"
)

// Upstream's defaults.
const (
	DefaultDiscoveryPeriod  = 10 * time.Second
	DefaultConfigSyncPeriod = 5 * time.Second
)

// DefaultPodsDir is the pods directory of a kubelet with the default root directory.
const DefaultPodsDir = "/var/lib/kubelet/pods"

// healthScans is the number of discovery periods between two health checks, which read an idle
// solid-state disk.
const healthScans = 30

// Config configures a Provisioner.
type Config struct {
	// Client and NodeName are required.
	Client   kubernetes.Interface
	NodeName string
	// Exactly one of Settings and ConfigDir is required. New applies the defaults to Settings;
	// ConfigDir is reloaded every ConfigSyncPeriod (default 5s).
	Settings         *settings.Settings
	ConfigDir        string
	ConfigSyncPeriod time.Duration
	// StateDir contains the records of volumes. Default: each discovery directory contains its own.
	StateDir string
	// HostStateDir is the path of StateDir on the host, where the kubelet reads the records. Default: StateDir.
	HostStateDir string
	// PodsDir is the kubelet's pods directory, which shows the volumes that containers use. If it
	// cannot be read, the provisioner works without it and warns. Default: DefaultPodsDir.
	PodsDir string
	// HostMounts is the host's mountinfo file, for a provisioner in a container. If the file exists, Run fails when
	// the host replaces the directory of a class.
	HostMounts string
	// DiscoveryPeriod is the longest time between two scans. Default: 10s.
	DiscoveryPeriod time.Duration
	// Namespace (default "default") and JobImage are used for cleanup Jobs. The capacity for
	// directory volumes is also published in Namespace.
	Namespace, JobImage string
	// PodName and PodUID identify the provisioner's own pod, if it is known; see [ondemand.Config].
	PodName, PodUID string
	// Command is optional; see [lifecycle.Node].
	Command shellword.Line
	// SingleNode indicates that the cluster has no other node; see [ondemand.Config].
	SingleNode bool
	// NodeID, RootDir and NewNode describe a standalone node; see [dirpool.Node].
	NodeID, RootDir string
	NewNode         bool
	// Gate is that of a standalone node; see [claimdata.Cloner].
	Gate *claimdata.Gate
	// NoErase suspends every wipe of a disk and every deletion of a directory volume.
	NoErase bool
	// EvictionThreshold is optional; see [ondemand.Config].
	EvictionThreshold func(size int64) int64
	// Registerer registers the metrics. Default: they are not registered.
	Registerer prometheus.Registerer
	// Log defaults to a logger that discards everything.
	Log *slog.Logger
}

func (c Config) withDefaults() Config {
	c.ConfigSyncPeriod = cmp.Or(c.ConfigSyncPeriod, DefaultConfigSyncPeriod)
	c.DiscoveryPeriod = cmp.Or(c.DiscoveryPeriod, DefaultDiscoveryPeriod)
	c.PodsDir = cmp.Or(c.PodsDir, DefaultPodsDir)
	if c.HostStateDir == "" || c.StateDir == "" {
		c.HostStateDir = c.StateDir
	}
	c.Namespace = cmp.Or(c.Namespace, metav1.NamespaceDefault)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	return c
}

// A Provisioner serves one node. Its methods are safe for concurrent use.
type Provisioner struct {
	cfg        Config
	components rungroup.Group
	recorder   *recorder
	events     *telemetry.Reporter
	metrics    *telemetry.Metrics
	settings   func() *settings.Settings
	reloader   *reloader.Reloader // nil if the settings are fixed
	reloaded   []notify.Signal    // the signals that onReload has returned
	ledger     *ledger.Ledger
	disks      *diskprobe.Inventory   // nil without a reconciler
	populator  *populator.Populator   // nil without a reconciler
	reconciler *reconciler.Reconciler // nil if discovery can never be needed

	directories *ondemand.Provisioner
}

// New validates cfg and returns a provisioner. It starts nothing.
func New(cfg Config) (*Provisioner, error) {
	hasOneSource := (cfg.Settings == nil) != (cfg.ConfigDir == "")
	if cfg.Client == nil || cfg.NodeName == "" || !hasOneSource {
		return nil, errors.New("a provisioner needs a client, a node name, and either settings or their directory")
	}
	cfg = cfg.withDefaults()
	p := &Provisioner{
		cfg:      cfg,
		recorder: &recorder{},
		metrics:  telemetry.New(cfg.Registerer),
		ledger:   ledger.New(cfg.StateDir),
	}
	p.events = telemetry.NewReporter(p.recorder, cfg.NodeName, cfg.Log)
	if err := p.addSettings(); err != nil {
		return nil, err
	}

	if err := p.addDirectories(); err != nil {
		return nil, err
	}
	// Settings that are reloaded may gain a class, and records may be left from a removed class.
	mayNeedDiscovery := cfg.Settings == nil || len(cfg.Settings.StorageClassMap) > 0 || p.ledger.HasState()
	if mayNeedDiscovery {
		p.addDiscovery()
	}
	if cfg.SingleNode {
		// CheckMount and CheckClaim need the records, and may be called before Run. The error is
		// ignored here, because Run reports a record that cannot be read.
		_ = p.ledger.Load()
	}

	remover := nodetaint.New(nodetaint.Config{
		Nodes:    cfg.Client.CoreV1().Nodes(),
		NodeName: cfg.NodeName,
		Settings: p.settings,
		Reloaded: p.onReload(),
		Log:      cfg.Log,
		Settled:  func(s *settings.Settings) bool { return p.reconciler == nil || p.reconciler.Settled(s) },
	})
	p.components.Add("taint remover", remover.Run)
	return p, nil
}

func (p *Provisioner) addSettings() error {
	if s := p.cfg.Settings; s != nil {
		p.settings = func() *settings.Settings { return s }
		return s.Complete()
	}
	r, err := reloader.New(reloader.Config{
		Dir:    p.cfg.ConfigDir,
		Period: p.cfg.ConfigSyncPeriod,
		Warn:   p.events.NodeWarning,
		Valid:  p.metrics.ConfigValid,
		Log:    p.cfg.Log,
		Changed: func() {
			for _, signal := range p.reloaded {
				signal.Notify()
			}
		},
	})
	if err != nil {
		return err
	}
	p.settings = r.Settings
	p.reloader = r
	p.components.Add("reloader", r.Run)
	return nil
}

// onReload returns a signal that fires when the settings change.
func (p *Provisioner) onReload() notify.Signal {
	signal := notify.NewSignal()
	p.reloaded = append(p.reloaded, signal)
	return signal
}

// addDiscovery adds the components that serve storageClassMap.
func (p *Provisioner) addDiscovery() {
	p.disks = diskprobe.NewWithConfig(diskprobe.Config{PodsDir: p.cfg.PodsDir, HealthInterval: healthScans * p.cfg.DiscoveryPeriod})
	cfg := p.cfg
	cache := volumecache.New()
	disks := p.disks
	rescan := p.onReload()
	watcher := discoverer.NewWatcher(cfg.Log, rescan.Notify)
	pvPopulator := populator.New(populator.Config{
		Client:     cfg.Client,
		NodeName:   cfg.NodeName,
		SingleNode: cfg.SingleNode,
		Cache:      cache,
		Log:        cfg.Log,
	})
	p.populator = pvPopulator
	diskDiscoverer := discoverer.New(discoverer.Config{
		Cache:     cache,
		Inventory: disks,
		Settings:  p.settings,
		Acquire:   p.ledger.Acquire,
		Reserved:  ledger.Subdir,
		Watch:     watcher.SetInterest,
		Changed:   rescan,
		Period:    cfg.DiscoveryPeriod,
		Warn:      p.events.NodeWarning,
		Prepare:   p.linkSelected(cache),
	})
	jobs := cleanupjob.New(cfg.Client.BatchV1().Jobs(cfg.Namespace), cfg.JobImage, cache, p.metrics)
	wiper := deleter.New(deleter.Config{
		PVs:       cfg.Client.CoreV1().PersistentVolumes(),
		Jobs:      jobs,
		Inventory: disks,
		Settings:  p.settings,
		Events:    p.events,
		Metrics:   p.metrics,
		Log:       cfg.Log,
		Unshared:  func(ctx context.Context, task lifecycle.Task) error { return p.reconciler.ConfirmWipe(ctx, task) },
	})
	table := deleter.NewTable(deleter.TableConfig{
		Clean:   wiper.Clean,
		Limit:   p.cleaningLimit,
		Changed: cache.Touch,
	})
	p.reconciler = reconciler.New(reconciler.Config{
		Client:      cfg.Client,
		Node:        p.node(),
		Cache:       cache,
		Inventory:   disks,
		Ledger:      p.ledger,
		Tracker:     table,
		Jobs:        jobs,
		ResetRoot:   wiper.ResetRoot,
		VerifyCache: pvPopulator.Verify,
		WatchAllPVs: pvPopulator.WatchAllPVs,
		ListPVs:     pvPopulator.ListPVs,
		Period:      cfg.DiscoveryPeriod,
		Events:      p.events,
		Metrics:     p.metrics,
		Log:         cfg.Log,

		ListOtherPVs: pvPopulator.ListOtherPVs,
		HostStateDir: cfg.HostStateDir,
	})
	p.components.AddReady("populator", pvPopulator.Run, pvPopulator.Synced())
	p.components.Add("hotplug watcher", watcher.Run)
	p.components.AddReady("discoverer", diskDiscoverer.Run, diskDiscoverer.Scanned())
	p.components.Add("process table", table.Run)
	p.components.Add("reconciler", p.reconciler.Run)
}

// cleaningLimit returns the number of disks that may be wiped at once. The others remain queued.
func (p *Provisioner) cleaningLimit() int {
	if p.cfg.NoErase {
		return 0
	}
	return p.settings().MaxConcurrentCleanings
}

// Run blocks until ctx is done and must be called once. PVs and cleanup Jobs outlive it; an
// in-process cleaning is interrupted and continues in the next run.
func (p *Provisioner) Run(ctx context.Context) error {
	stop := p.recorder.start(p.cfg.Client, p.cfg.NodeName)
	defer stop()
	err := p.components.Run(ctx)
	return errors.Join(err, p.ledger.Close())
}

// Ready returns nil once the first discovery has finished and at least one class is usable.
// Otherwise it returns the reason.
func (p *Provisioner) Ready() error {
	if p.reconciler == nil {
		return p.directories.Ready()
	}
	errLedger := p.ledger.Healthy()
	errDisks := p.reconciler.Ready()
	errDirectories := p.directories.Ready()
	return errors.Join(errLedger, errDisks, errDirectories)
}

// Warnings returns the current problems of the installation that concern no single entry.
func (p *Provisioner) Warnings() (warnings []string) {
	if p.reloader != nil {
		warnings = append(warnings, p.reloader.Problems()...)
	}
	if p.reconciler == nil {
		return warnings
	}
	if warning := reconciler.PodsWarning(p.disks); warning != "" {
		warnings = append(warnings, warning)
	}
	if err := p.ledger.Healthy(); err != nil {
		warnings = append(warnings, err.Error())
	}
	return append(warnings, p.populator.Warnings()...)
}

// Entries returns the status of all discovery directory entries, sorted by path, followed by that
// of directory volumes and their pools.
func (p *Provisioner) Entries() []lifecycle.Status {
	if p.reconciler == nil {
		return p.directories.Entries()
	}
	return slices.Concat(p.reconciler.Entries(), p.directories.Entries())
}

// EmptyClasses returns a status for the discovery directory of each class that has no entry there.
func (p *Provisioner) EmptyClasses() []lifecycle.Status {
	if p.reconciler == nil {
		return nil
	}
	return p.reconciler.EmptyClasses()
}

// Wipe requests the wipe of the entry at a host path, which must be held because of its data, or be
// released and unidentified. It returns once the request is persisted; Entries reports the
// progress.
func (p *Provisioner) Wipe(ctx context.Context, path string) error {
	if p.cfg.NoErase {
		return errors.New(`the node erases nothing while it runs with its last good settings: see "holdfast status"`)
	}
	if slices.ContainsFunc(p.directories.Entries(), func(e lifecycle.Status) bool { return e.Path == path }) {
		return p.directories.Wipe(ctx, path)
	}
	if p.reconciler == nil {
		return errNoDiscovery
	}
	return p.reconciler.Wipe(ctx, path)
}

// Assign gives the claim NAMESPACE/NAME the entry at a host path, which is a clone of its disk, or its disk from
// another node. It erases nothing.
func (p *Provisioner) Assign(ctx context.Context, path, claim string) error {
	if p.reconciler == nil {
		return errNoDiscovery
	}
	return p.reconciler.Assign(ctx, path, claim)
}

var errNoDiscovery = errors.New("no discovery directory is configured")
