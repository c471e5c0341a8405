// Package provisioner is the local volume provisioner: it offers the disks and
// mount points of a node as PersistentVolumes, wipes them after their release,
// and offers them again. This package only wires the parts together.
//
//	    API ─► populator ──┐                            ┌─► ledger (records)
//	                       ├─► volumecache ─► reconciler ─► API (PVs)
//	hotplug ─► discoverer ─┘                            └─► proctable ─► deleter ─► cleaner, cleanupjob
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
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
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

// Config describes a provisioner.
type Config struct {
	// Client and NodeName are required.
	Client   kubernetes.Interface
	NodeName string
	// Exactly one of Settings and ConfigDir is required. New completes Settings;
	// ConfigDir is read again every ConfigSyncPeriod (default 5s).
	Settings         *settings.Settings
	ConfigDir        string
	ConfigSyncPeriod time.Duration
	// StateDir holds the records of volumes. Default: each discovery directory
	// holds its own.
	StateDir string
	// DiscoveryPeriod is the longest time between two scans. Default: 10s.
	DiscoveryPeriod time.Duration
	// Namespace (default "default") and JobImage are those of cleanup Jobs. The
	// capacity for directory volumes is published in Namespace too.
	Namespace, JobImage string
	// SingleNode says that the API has no other node; see [ondemand.Config].
	SingleNode bool
	// Registerer gets the metrics. Default: nobody.
	Registerer prometheus.Registerer
	// Log defaults to none.
	Log *slog.Logger
}

func (c Config) withDefaults() Config {
	c.ConfigSyncPeriod = cmp.Or(c.ConfigSyncPeriod, DefaultConfigSyncPeriod)
	c.DiscoveryPeriod = cmp.Or(c.DiscoveryPeriod, DefaultDiscoveryPeriod)
	c.Namespace = cmp.Or(c.Namespace, metav1.NamespaceDefault)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	return c
}

// A Provisioner serves one node. Its methods are safe for concurrent use.
type Provisioner struct {
	cfg        Config
	parts      rungroup.Group
	recorder   *recorder
	events     *telemetry.Reporter
	metrics    *telemetry.Metrics
	settings   func() *settings.Settings
	reloaded   []notify.Signal
	ledger     *ledger.Ledger
	reconciler *reconciler.Reconciler // nil if there can never be anything to discover

	directories *ondemand.Provisioner
}

// New returns a provisioner, or what is wrong with its configuration.
func New(cfg Config) (*Provisioner, error) {
	if cfg.Client == nil || cfg.NodeName == "" || (cfg.Settings == nil) == (cfg.ConfigDir == "") {
		return nil, errors.New("a provisioner needs a client, a node name, and either settings or their directory")
	}
	cfg = cfg.withDefaults()
	p := &Provisioner{cfg: cfg, recorder: &recorder{}, metrics: telemetry.New(cfg.Registerer), ledger: ledger.New(cfg.StateDir)}
	p.events = telemetry.NewReporter(p.recorder, cfg.NodeName, cfg.Log)
	if err := p.addSettings(); err != nil {
		return nil, err
	}
	if err := p.addDirectories(); err != nil {
		return nil, err
	}
	if cfg.Settings == nil || len(cfg.Settings.StorageClassMap) > 0 || p.ledger.HasState() {
		p.addDiscovery()
	}
	p.parts.Add("taint remover", nodetaint.New(nodetaint.Config{
		Nodes: cfg.Client.CoreV1().Nodes(), NodeName: cfg.NodeName, Settings: p.settings, Reloaded: p.onReload(), Log: cfg.Log,
		Settled: func(s *settings.Settings) bool { return p.reconciler == nil || p.reconciler.Settled(s) },
	}).Run)
	return p, nil
}

func (p *Provisioner) addSettings() error {
	if s := p.cfg.Settings; s != nil {
		p.settings = func() *settings.Settings { return s }
		return s.Complete()
	}
	r, err := reloader.New(reloader.Config{
		Dir: p.cfg.ConfigDir, Period: p.cfg.ConfigSyncPeriod, Warn: p.events.NodeWarning, Valid: p.metrics.ConfigValid, Log: p.cfg.Log,
		Changed: func() {
			for _, bell := range p.reloaded {
				bell.Notify()
			}
		},
	})
	if err != nil {
		return err
	}
	p.settings = r.Settings
	p.parts.Add("reloader", r.Run)
	return nil
}

// onReload returns a bell that rings when the settings change.
func (p *Provisioner) onReload() notify.Signal {
	bell := notify.NewSignal()
	p.reloaded = append(p.reloaded, bell)
	return bell
}

// addDiscovery adds the parts that serve storageClassMap.
func (p *Provisioner) addDiscovery() {
	cfg, cache, disks, rescan := p.cfg, volumecache.New(), diskprobe.New(), p.onReload()
	watcher := discoverer.NewWatcher(cfg.Log, rescan.Notify)
	populate := populator.New(cfg.Client, cfg.NodeName, cache, cfg.Log)
	discover := discoverer.New(discoverer.Config{
		Cache: cache, Inventory: disks, Settings: p.settings, Acquire: p.ledger.Acquire, Reserved: ledger.Subdir,
		Watch: watcher.SetFolders, Changed: rescan, Period: cfg.DiscoveryPeriod, Warn: p.events.NodeWarning,
	})
	jobs := cleanupjob.New(cfg.Client.BatchV1().Jobs(cfg.Namespace), cfg.JobImage, cache, p.metrics)
	table := deleter.NewTable(deleter.TableConfig{
		Clean: deleter.New(deleter.Config{
			PVs: cfg.Client.CoreV1().PersistentVolumes(), Jobs: jobs, Inventory: disks, Settings: p.settings,
			Events: p.events, Metrics: p.metrics, Log: cfg.Log,
		}).Clean,
		Limit:   func() int { return p.settings().MaxConcurrentCleanings },
		Changed: cache.Touch,
	})
	p.reconciler = reconciler.New(reconciler.Config{
		Client: cfg.Client, Cache: cache, Inventory: disks, Ledger: p.ledger, Tracker: table, Jobs: jobs,
		Period: cfg.DiscoveryPeriod, Events: p.events, Metrics: p.metrics, Log: cfg.Log,
	})
	p.parts.AddReady("populator", populate.Run, populate.Synced())
	p.parts.Add("hotplug watcher", watcher.Run)
	p.parts.AddReady("discoverer", discover.Run, discover.Scanned())
	p.parts.Add("process table", table.Run)
	p.parts.Add("reconciler", p.reconciler.Run)
}

// Run works until ctx is done, and is called once. PVs and cleanup Jobs outlive
// it; a cleaning in this process is stopped, and starts again with the next run.
func (p *Provisioner) Run(ctx context.Context) error {
	stop := p.recorder.start(p.cfg.Client, p.cfg.NodeName)
	defer stop()
	return errors.Join(p.parts.Run(ctx), p.ledger.Close())
}

// Ready returns nil after the first discovery while at least one class works, and
// otherwise why not.
func (p *Provisioner) Ready() error {
	if p.reconciler == nil {
		return p.directories.Ready()
	}
	return errors.Join(p.reconciler.Ready(), p.directories.Ready())
}

// Entries returns the status of everything in the discovery directories, by path,
// and then of directory volumes and their pools.
func (p *Provisioner) Entries() []lifecycle.Status {
	if p.reconciler == nil {
		return p.directories.Entries()
	}
	return slices.Concat(p.reconciler.Entries(), p.directories.Entries())
}

// Wipe orders the wipe of the entry at a host path, which must be held back for
// its data, or be released and unidentified. It returns once the order is on disk;
// Entries shows the progress.
func (p *Provisioner) Wipe(ctx context.Context, path string) error {
	if slices.ContainsFunc(p.directories.Entries(), func(e lifecycle.Status) bool { return e.Path == path }) {
		return p.directories.Wipe(ctx, path)
	}
	if p.reconciler == nil {
		return errors.New("no discovery directory is configured")
	}
	return p.reconciler.Wipe(ctx, path)
}
