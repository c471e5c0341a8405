package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/backup/storefile"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

const (
	hostPathsFile    = "state/backup-host-paths.json"
	hostPathsVersion = 1
)

// A hostPathsRecord has the annotated hostPath volumes as of the last run. A stopped application has no
// workloads in the store, so its annotations are taken from this record. The record is in every backup.
type hostPathsRecord struct {
	Version int                  `json:"version"`
	Volumes []storefile.HostPath `json:"volumes"`
}

func (a access) loadHostPaths() ([]storefile.HostPath, error) {
	record, err := statefile.Load[hostPathsRecord](a.in.Path(hostPathsFile), hostPathsVersion)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: remove the file, and start any stopped application for one backup", err)
	}
	return record.Volumes, nil
}

// saveHostPaths records the annotated volumes, if they have changed.
func (a access) saveHostPaths(volumes []storefile.HostPath) error {
	volumes = slices.DeleteFunc(slices.Clone(volumes), func(p storefile.HostPath) bool { return p.Mode == "" })
	if recorded, err := a.loadHostPaths(); err != nil || slices.Equal(recorded, volumes) {
		return err
	}
	return statefile.Save(a.in.Path(hostPathsFile), hostPathsRecord{Version: hostPathsVersion, Volumes: volumes})
}

// allHostPaths returns the hostPath volumes of the store, and the recorded volumes that still apply. unknown
// has the other host paths of stopped applications.
func (a access) allHostPaths(ctx context.Context, inStore []storefile.HostPath) (all []storefile.HostPath, unknown []string, _ error) {
	recorded, err := a.loadHostPaths()
	if err != nil {
		return nil, nil, err
	}
	// Without a response from the agent, any application may be stopped.
	apps, errApps := listApplications(ctx, a.in)
	all = slices.Clone(inStore)
	for _, p := range recorded {
		if !slices.Contains(all, p) && (errApps != nil || stillApplies(p.Path, inStore, apps)) {
			all = append(all, p)
		}
	}
	slices.SortStableFunc(all, func(a, b storefile.HostPath) int { return strings.Compare(a.Path, b.Path) })

	for _, app := range apps {
		for _, path := range hostPathsOf(app) {
			if app.Stopped && !hasPath(all, path) {
				unknown = append(unknown, path)
			}
		}
	}
	return all, unknown, nil
}

// stillApplies reports whether a recorded annotation for path may be that of a workload which the store lacks.
func stillApplies(path string, inStore []storefile.HostPath, apps []control.Application) bool {
	return slices.ContainsFunc(apps, func(app control.Application) bool {
		if slices.Contains(hostPathsOf(app), path) {
			return app.Stopped || !hasPath(inStore, path)
		}
		return app.Stopped && len(app.Workloads) == 0 // its chart may not be loaded yet
	})
}

func hasPath(volumes []storefile.HostPath, path string) bool {
	return slices.ContainsFunc(volumes, func(p storefile.HostPath) bool { return p.Path == path })
}
