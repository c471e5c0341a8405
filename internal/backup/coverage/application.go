package coverage

import (
	"cmp"
	"path/filepath"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// ApplicationData says what the restore of an application replaces.
type ApplicationData struct {
	// Own has the claims and host directories that the restore replaces, if the backup has them.
	Own []string
	// Shared has the application's other directories, each with the name of another application that uses it.
	Shared map[string]string
	// Foreign has the paths inside Own that other applications write. They are left unchanged.
	Foreign []string
}

// OfApplication returns the data of one of the node's applications. A directory that another application writes or
// annotates is the application's own only if the application has an annotation that requests its backup.
func OfApplication(app control.Application, all []control.Application) ApplicationData {
	others := slices.DeleteFunc(slices.Clone(all), func(a control.Application) bool { return a.Name == app.Name })
	own, shared := sets.New[string](), map[string]string{}
	for _, v := range app.HostVolumes {
		has := func(matches func(hostvolume.Volume) bool) bool {
			return slices.ContainsFunc(app.HostVolumes, func(w hostvolume.Volume) bool { return w.Path == v.Path && matches(w) })
		}
		other := slices.IndexFunc(others, func(other control.Application) bool { return uses(other, v.Path) })
		switch {
		case v.IsNFS():
		case has(isRequest):
			own.Insert(v.Path)
		case has(func(w hostvolume.Volume) bool { return w.Mode == wellknown.BackupExclude }):
		case other < 0:
			own.Insert(v.Path)
		case pathclass.Of(v.Path).NeedsBackup():
			shared[v.Path] = others[other].Name
		}
	}

	// A path such as /etc/localtime is in no backup, so it would leave nothing to restore.
	hasData := slices.ContainsFunc(app.HostVolumes, func(v hostvolume.Volume) bool {
		return own.Has(v.Path) && (isRequest(v) || pathclass.Of(v.Path).NeedsBackup())
	})
	if len(shared) > 0 && !hasData {
		own.Clear()
	}

	foreign := sets.New[string]()
	for _, other := range others {
		for _, v := range other.HostVolumes {
			isInside := slices.ContainsFunc(own.UnsortedList(), func(dir string) bool { return fspath.Within(v.Path, dir) })
			if isInside && !own.Has(v.Path) && writes(other, v) {
				foreign.Insert(v.Path)
			}
		}
	}
	return ApplicationData{Own: slices.Concat(app.Claims, sets.List(own)), Shared: shared, Foreign: sets.List(foreign)}
}

// WithPathsOf returns all applications with the paths that app has for the directories that they share with it, because
// one of two applications may reach a directory through a symlink. resolve returns a path without symlinks.
func WithPathsOf(app control.Application, all []control.Application, resolve func(string) string) []control.Application {
	own := map[string]string{}
	for _, v := range app.HostVolumes {
		own[resolve(v.Path)] = v.Path
	}
	rename := func(path string) string { return cmp.Or(own[resolve(path)], path) }

	renamed := slices.Clone(all)
	for i, other := range all {
		renamed[i].HostPaths, renamed[i].HostVolumes = nil, nil
		for _, path := range other.HostPaths {
			renamed[i].HostPaths = append(renamed[i].HostPaths, rename(path))
		}
		for _, v := range other.HostVolumes {
			v.Path = rename(v.Path)
			renamed[i].HostVolumes = append(renamed[i].HostVolumes, v)
		}
	}
	return renamed
}

// uses reports whether an application requests the backup of a directory, or writes to it. By excluding a directory
// above it, as a file manager may, the application declares that it has no data there.
func uses(app control.Application, dir string) bool {
	return slices.ContainsFunc(app.HostVolumes, func(v hostvolume.Volume) bool {
		if v.Path == dir {
			return isRequest(v) || writes(app, v)
		}
		return fspath.Within(dir, v.Path) && writes(app, v) && v.Mode != wellknown.BackupExclude
	})
}

func isRequest(v hostvolume.Volume) bool { return v.Mode != "" && v.Mode != wellknown.BackupExclude }

// writes reports whether an application stores data in one of its volumes.
func writes(app control.Application, v hostvolume.Volume) bool {
	return pathclass.Of(v.Path).NeedsBackup() && slices.ContainsFunc(app.HostPaths, func(path string) bool { return filepath.Clean(path) == v.Path })
}
