package nodeaccess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

const (
	hostPathsFile    = "state/backup-host-paths.json"
	hostPathsVersion = 1
)

// A hostPathsRecord has the annotated hostPath volumes as of the last run. It stands in for the agent, which
// alone knows the workloads of a stopped application. The record is in every backup.
type hostPathsRecord struct {
	Version int                 `json:"version"`
	Volumes []hostvolume.Volume `json:"volumes"`
}

func (a Access) loadHostPaths() ([]hostvolume.Volume, error) {
	record, err := statefile.Load[hostPathsRecord](a.Node.Path(hostPathsFile), hostPathsVersion)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: remove the file, and back up while the node runs", err)
	}
	return record.Volumes, nil
}

// SaveHostPaths records the annotated volumes, if they have changed.
func (a Access) SaveHostPaths(volumes []hostvolume.Volume) error {
	volumes = slices.DeleteFunc(slices.Clone(volumes), func(p hostvolume.Volume) bool { return p.Mode == "" })
	if recorded, err := a.loadHostPaths(); errors.Is(err, statefile.ErrNewer) || (err == nil && slices.Equal(recorded, volumes)) {
		return err
	}
	return statefile.Save(a.Node.Path(hostPathsFile), hostPathsRecord{Version: hostPathsVersion, Volumes: volumes})
}

// AllHostPaths returns the hostPath volumes of the store, and those of the workloads that the store lacks.
func (a Access) AllHostPaths(ctx context.Context, inStore []hostvolume.Volume) ([]hostvolume.Volume, error) {
	apps, err := ListApplications(ctx, a.Node)
	all, complete := withApplications(inStore, apps)
	if err != nil || !complete {
		recorded, err := a.loadHostPaths()
		if err != nil {
			return nil, err
		}
		all = append(all, recorded...)
	}
	slices.SortFunc(all, func(a, b hostvolume.Volume) int {
		return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Mode, b.Mode), cmp.Compare(a.Excluded, b.Excluded))
	})
	return slices.Compact(all), nil
}

// withApplications adds the volumes of stopped applications, and the annotated volumes of workloads that are
// about to start or have ended. complete is false if the chart of a stopped application may not be loaded yet.
func withApplications(inStore []hostvolume.Volume, apps []control.Application) (all []hostvolume.Volume, complete bool) {
	all = slices.Clone(inStore)
	for _, app := range apps {
		for _, v := range app.HostVolumes {
			if hasStopped(app) || (v.Mode != "" && !hasPath(inStore, v.Path)) {
				all = append(all, v)
			}
		}
	}
	return all, !slices.ContainsFunc(apps, func(app control.Application) bool { return hasStopped(app) && len(app.Workloads) == 0 })
}

func hasStopped(app control.Application) bool { return app.Stopped || len(app.StoppedWorkloads) > 0 }

func hasPath(volumes []hostvolume.Volume, path string) bool {
	return slices.ContainsFunc(volumes, func(p hostvolume.Volume) bool { return p.Path == path })
}

// CoverageOf returns what a scheduled backup of the node covers.
func (a Access) CoverageOf(objects claimdata.Objects, hostVolumes []hostvolume.Volume) coverage.Coverage {
	return coverage.Survey(coverage.Node{
		Objects:     objects,
		HostVolumes: hostVolumes,
		HostPaths:   a.Settings.Backups.HostPaths,
		RootDir:     a.Node.Root,
		Host:        claimdata.Host{},
	})
}
