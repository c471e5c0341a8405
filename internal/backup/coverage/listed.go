package coverage

import (
	"maps"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// WithListedPaths returns the applications as if they also mounted each path of the setting backups.paths that is inside
// one of their places. Such a path is a volume of its own in a backup: an application that writes /data has its data in
// the backup of /data/photos too.
func WithListedPaths(apps []control.Application, listed nodeconfig.PathModes, locate Locator) []control.Application {
	apps = slices.Clone(apps)
	for i, app := range apps {
		places := placesOf(app, locate)
		for _, path := range slices.Sorted(maps.Keys(listed)) {
			location := locate(path, "")
			isAround := func(p place) bool { return p.writes && !p.isExcluded && fspath.Below(location, p.location) }
			if listed[path] != wellknown.BackupExclude && slices.ContainsFunc(places, isAround) {
				app.HostVolumes = append(slices.Clip(app.HostVolumes), hostvolume.Volume{Path: path})
				app.Mounts = append(slices.Clip(app.Mounts), control.Mount{Volume: path, Writable: true})
			}
		}
		apps[i] = app
	}
	return apps
}
