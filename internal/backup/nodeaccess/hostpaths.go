package nodeaccess

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/migrate"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

const (
	hostPathsFile    = "state/backup-host-paths.json"
	hostPathsVersion = 1
)

// A hostPathsRecord has the hostPath volumes as of the last run on the running node, or its last "holdfast down".
// It stands in for the agent, which alone knows the owner's manifests. The record is in every backup.
type hostPathsRecord struct {
	Version int                 `json:"version"`
	Volumes []hostvolume.Volume `json:"volumes"`
	// Checked indicates that Volumes has only what [coverage.HostUsage] has accepted.
	Checked bool `json:"checked,omitempty"`
	// Writable has the paths that pods can write.
	Writable []string `json:"writable,omitempty"`
}

func loadHostPaths(root string) (hostPathsRecord, error) {
	record, err := statefile.Load[hostPathsRecord](filepath.Join(root, hostPathsFile), hostPathsVersion)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return hostPathsRecord{}, fmt.Errorf("%w: remove the file, and back up while the node runs", err)
	}
	return record, nil
}

// SaveHostPaths records a result of HostUsage, if it has changed. A stopped node has nothing to add to the record.
func (a Access) SaveHostPaths(usage coverage.HostUsage) error {
	if !a.Running {
		return nil
	}
	record := hostPathsRecord{Version: hostPathsVersion, Volumes: usage.Volumes, Checked: true, Writable: usage.Writable}
	present, err := loadHostPaths(a.Node.Root)
	if errors.Is(err, statefile.ErrNewer) {
		return err
	}
	isEmpty := len(record.Volumes)+len(record.Writable) == 0
	if (present.Checked || (isEmpty && err == nil)) && slices.Equal(present.Volumes, record.Volumes) && slices.Equal(present.Writable, record.Writable) {
		return nil
	}
	return statefile.Save(a.Node.Path(hostPathsFile), record)
}

// RecordedWritable returns the paths that pods could write at the last scheduled backup of the node in a root
// directory. It ignores a damaged record, which must not prevent a restore.
func RecordedWritable(root string) []string {
	record, _ := loadHostPaths(root)
	return record.Writable
}

// sessionConfig returns what a session must know of the node's applications, even if they are stopped.
func (a Access) sessionConfig(ctx context.Context) claimdata.SessionConfig {
	apps, err := ListApplications(ctx, a.Node)
	var cfg claimdata.SessionConfig
	if err != nil || !areComplete(apps) {
		cfg.Writable = RecordedWritable(a.Node.Root)
	}
	for _, app := range apps {
		cfg.Writable = append(cfg.Writable, app.HostPaths...)
	}
	cfg.WasFollowed = migrate.LinkHistory{Node: a.Node, Gate: a.Gate, Applications: apps, Writable: cfg.Writable}.WasFollowed
	return cfg
}

// HostUsage adds what the owner has supplied to what the store says about the host. The owner's manifests count
// in every namespace, and are read from the node's own records, which no user of the API can write.
func (a Access) HostUsage(ctx context.Context, inStore coverage.HostUsage) (coverage.HostUsage, error) {
	apps, errApps := ListApplications(ctx, a.Node)
	static, errStatic := a.staticHostVolumes(ctx)
	usage := withApplications(inStore, apps)
	usage.Volumes = append(usage.Volumes, static...)
	if errApps != nil || errStatic != nil || !areComplete(apps) {
		record, err := loadHostPaths(a.Node.Root)
		if err != nil {
			return coverage.HostUsage{}, err
		}
		usage.Writable = append(usage.Writable, record.Writable...)
		if record.Checked {
			usage.Volumes = append(usage.Volumes, record.Volumes...)
		} else {
			addUnchecked(&usage, record)
		}
	} else if record, err := loadHostPaths(a.Node.Root); err == nil {
		usage.Volumes = append(usage.Volumes, ofUnreadCharts(record.Volumes, apps)...)
	}

	usage.Volumes = slices.Compact(slices.SortedFunc(slices.Values(usage.Volumes), hostvolume.Compare))
	usage.Writable = sets.List(sets.New(usage.Writable...))
	return usage, nil
}

func (a Access) staticHostVolumes(ctx context.Context) ([]hostvolume.Volume, error) {
	ctx, cancel := context.WithTimeout(ctx, AgentTimeout)
	defer cancel()
	return control.NewClient(a.Node.ControlSocket()).StaticHostVolumes(ctx)
}

// withApplications adds the volumes of applications, which may be stopped. The result shares no memory with inStore.
func withApplications(inStore coverage.HostUsage, apps []control.Application) coverage.HostUsage {
	usage := inStore
	usage.Volumes = slices.Clone(inStore.Volumes)
	usage.Writable = slices.Clone(inStore.Writable)
	usage.Ignored = slices.Clone(inStore.Ignored)
	usage.Users = maps.Clone(inStore.Users)
	for _, app := range apps {
		usage.Writable = append(usage.Writable, app.HostPaths...)
		for _, v := range app.HostVolumes {
			// During a pause, the owner may have edited the workload in the API. On a node with a restricted
			// namespace, so may a user.
			mayBeEdited := app.State == appstatus.Paused && !v.ByChart && !inStore.IsRestricted && hasPath(inStore.Volumes, v.Path)
			if hasStopped(app) || !mayBeEdited {
				usage.Volumes = append(usage.Volumes, v)
			}
			if _, isKnown := usage.Users[v.Path]; !isKnown {
				usage.AddUser(health.Object{Kind: "application", Name: app.Name}, v)
			}
		}
	}
	return usage
}

// ofUnreadCharts returns the recorded volumes of HelmCharts that no application lists, while an application is still
// busy. The agent may have just started, and not have read that chart's objects yet.
func ofUnreadCharts(recorded []hostvolume.Volume, apps []control.Application) []hostvolume.Volume {
	if !slices.ContainsFunc(apps, func(app control.Application) bool { return app.Pending || app.Starting }) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(recorded), func(v hostvolume.Volume) bool {
		return !v.ByChart || slices.ContainsFunc(apps, func(app control.Application) bool { return hasPath(app.HostVolumes, v.Path) })
	})
}

// areComplete reports whether the applications have all their volumes. The chart of a stopped application may not
// be loaded yet.
func areComplete(apps []control.Application) bool {
	return !slices.ContainsFunc(apps, func(app control.Application) bool { return hasStopped(app) && len(app.Workloads) == 0 })
}

func hasStopped(app control.Application) bool { return app.Stopped || len(app.StoppedWorkloads) > 0 }

func hasPath(volumes []hostvolume.Volume, path string) bool {
	return slices.ContainsFunc(volumes, func(p hostvolume.Volume) bool { return p.Path == path })
}

// CoverageOf returns what a backup of the node covers. hasBackup reports whether an earlier backup has a host directory.
func (a Access) CoverageOf(objects claimdata.Objects, usage coverage.HostUsage, hasBackup func(dir string) bool) coverage.Coverage {
	return coverage.Survey(coverage.Node{
		Objects:  objects,
		Usage:    usage,
		Settings: a.Settings.Backups,
		RootDir:  a.Node.Root,
		Host:     host{Host: a.Gate.Host(), access: a, hasBackup: hasBackup},
		Places:   coverage.NewPlaces(a.Gate.Host().Mounts(), slices.Concat(usage.Writable, objects.WritablePaths())),
	})
}

// IsOwnDirectory reports whether a path is the node's manifest directory, the directory of its backups or a pool. The
// owner may keep data below the first two.
func (a Access) IsOwnDirectory(path string) bool {
	dirs := []string{a.Settings.ManifestDir, a.Settings.Backups.Dir(), a.Settings.Snapshots.Path(a.Node)}
	return a.Gate.IsPool(path) || slices.ContainsFunc(dirs, func(dir string) bool { return dir != "" && filepath.Clean(dir) == filepath.Clean(path) })
}

// A host implements [coverage.Host].
type host struct {
	claimdata.Host
	access    Access
	hasBackup func(dir string) bool
}

func (h host) IsOwn(dir string) bool { return h.access.IsOwnDirectory(dir) }

func (h host) IsPool(dir string) bool { return h.access.Gate.IsPool(dir) }

func (h host) HasBackup(dir string) bool { return h.hasBackup != nil && h.hasBackup(dir) }
