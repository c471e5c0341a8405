package coverage

import (
	"cmp"
	"maps"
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
	// Own has the claims and host paths that the restore replaces, if the backup has them.
	Own []string
	// Only has the paths to replace in each volume of Own that is not replaced as a whole.
	Only map[string][]string
	// Foreign has the paths in each volume of Own that stay unchanged, each with the application that uses it.
	Foreign map[string]map[string]string
	// Shared has the application's places that stay unchanged.
	Shared []SharedPlace
}

// A SharedPlace is a volume, or a subPath of it, that another application uses too.
type SharedPlace struct{ Volume, SubPath, Application string }

func (p SharedPlace) String() string {
	if p.SubPath == "" || filepath.IsAbs(p.Volume) {
		return filepath.Join(p.Volume, p.SubPath)
	}
	return p.SubPath + " in " + p.Volume
}

// A Locator returns where a subPath of a claim or of a host path really is. subPath may be "".
type Locator func(volume, subPath string) string

// OfApplication returns the data of one of the node's applications. A place is what an application mounts: a volume, or
// a subPath of it. If the wiki mounts /srv/wiki, then
//
//   - the place is left if another application writes /srv/wiki or /srv;
//   - otherwise it is restored, but without /srv/wiki/db if another application writes that.
//
// A mount above everything that the wiki writes does not count. It is a file share or the like, and would leave the
// wiki without any data of its own.
//
// The annotations of host paths change the first rule. A place whose backup the application requests is always its own.
// A request by another application counts as writing. By excluding a directory above the place, as a file manager may,
// another application declares that it has no data there.
func OfApplication(app control.Application, all []control.Application, locate Locator) ApplicationData {
	var others []place
	for _, other := range all {
		if other.Name != app.Name {
			others = append(others, placesOf(other, locate)...)
		}
	}

	data := ApplicationData{Only: map[string][]string{}, Foreign: map[string]map[string]string{}}
	places := placesOf(app, locate)
	for i, p := range places {
		places[i].location = filepath.Join(locate(p.volume, ""), p.subPath) // A restore follows no symlink inside a volume.
	}
	var own, left []place
	for _, p := range places {
		user := slices.IndexFunc(others, func(other place) bool {
			return other.uses(p.location) && (!p.writes || !other.isAboveAllWritten(places))
		})
		switch {
		case p.isExcluded && !p.isRequested:
		case p.isRequested || user < 0:
			own = append(own, p)
		case p.needsBackup:
			data.Shared = append(data.Shared, SharedPlace{p.volume, p.subPath, others[user].application})
			p.application = others[user].application
			left = append(left, p)
		}
	}
	slices.SortFunc(data.Shared, func(a, b SharedPlace) int { return cmp.Compare(a.String(), b.String()) })
	data.Shared = slices.Compact(data.Shared)

	// A path such as /etc/localtime is in no backup, so it would leave nothing to restore.
	if len(left) > 0 && !slices.ContainsFunc(own, func(p place) bool { return p.needsBackup || p.isRequested }) {
		return data
	}

	// What remains of the application's places is its own, even if another application writes there too.
	foreign := slices.DeleteFunc(others, func(other place) bool { return !other.writes })
	foreign = slices.DeleteFunc(append(foreign, left...), func(other place) bool {
		return slices.ContainsFunc(own, func(p place) bool { return p.location == other.location })
	})
	subPaths := map[string][]string{}
	for _, p := range own {
		subPaths[p.volume] = append(subPaths[p.volume], cmp.Or(p.subPath, "."))
	}
	for _, volume := range slices.SortedFunc(maps.Keys(subPaths), claimsFirst) {
		data.add(volume, locate(volume, ""), outermostPaths(subPaths[volume]), foreign)
	}
	return data
}

// add adds a volume whose top directory is at top, and in which the application has its own paths.
func (d *ApplicationData) add(volume, top string, paths []string, foreign []place) {
	d.Own = append(d.Own, volume)
	if paths[0] != "." {
		d.Only[volume] = paths
	}
	for _, other := range foreign {
		relative, isInside := fspath.Rel(other.location, top)
		if !isInside || slices.ContainsFunc(paths, func(path string) bool { return fspath.Within(path, relative) }) {
			continue
		}
		if d.Foreign[volume] == nil {
			d.Foreign[volume] = map[string]string{}
		}
		d.Foreign[volume][relative] = cmp.Or(d.Foreign[volume][relative], other.application)
	}
}

// RelatedVolumes returns the volumes that a backup reads as of one instant for an application: its claims, and its own
// host paths.
func RelatedVolumes(app control.Application, all []control.Application) []string {
	asWritten := func(volume, subPath string) string { return filepath.Join(volume, subPath) }
	own := sets.New(OfApplication(app, all, asWritten).Own...).Insert(app.Claims...)
	return slices.SortedFunc(maps.Keys(own), claimsFirst)
}

func claimsFirst(a, b string) int {
	if filepath.IsAbs(a) == filepath.IsAbs(b) {
		return cmp.Compare(a, b)
	}
	if filepath.IsAbs(a) {
		return 1
	}
	return -1
}

// outermostPaths returns the distinct paths that are not below another, sorted.
func outermostPaths(paths []string) []string {
	return slices.DeleteFunc(sets.List(sets.New(paths...)), func(path string) bool {
		return slices.ContainsFunc(paths, func(other string) bool { return fspath.Below(path, other) })
	})
}

// A place is a volume, or a subPath of it, that an application mounts.
type place struct {
	application, volume, subPath string
	// location is where the place really is.
	location string
	// needsBackup is false for a path of the host's system, and writes is then false too.
	needsBackup, writes bool
	// isRequested and isExcluded say what the application's annotations choose for the volume.
	isRequested, isExcluded bool
}

// uses reports whether a place keeps another application from restoring a location.
func (p place) uses(location string) bool {
	if p.location == location {
		return p.writes || p.isRequested
	}
	return fspath.Within(location, p.location) && p.writes && (!p.isExcluded || p.isRequested)
}

// isAboveAllWritten reports whether each of the places that an application writes is below p.
func (p place) isAboveAllWritten(places []place) bool {
	return !slices.ContainsFunc(places, func(q place) bool { return q.writes && !q.isExcluded && !fspath.Below(q.location, p.location) })
}

// placesOf returns the places of an application in its claims, and in the host paths that concern backups. A volume
// that no container mounts is one place.
func placesOf(app control.Application, locate Locator) (places []place) {
	volumes := sets.New(app.Claims...)
	for _, v := range app.HostVolumes {
		if !v.IsNFS() {
			volumes.Insert(v.Path)
		}
	}

	for _, volume := range sets.List(volumes) {
		hasMode := func(matches func(mode string) bool) bool {
			return slices.ContainsFunc(app.HostVolumes, func(v hostvolume.Volume) bool { return v.Path == volume && matches(v.Mode) })
		}
		mounts := slices.DeleteFunc(slices.Clone(app.Mounts), func(m control.Mount) bool { return m.Volume != volume })
		if len(mounts) == 0 {
			isWritable := slices.ContainsFunc(app.HostPaths, func(path string) bool { return filepath.Clean(path) == volume })
			mounts = []control.Mount{{Writable: isWritable}}
		}

		top := locate(volume, "")
		for _, m := range mounts {
			p := place{application: app.Name, volume: volume, subPath: m.SubPath, location: locate(volume, m.SubPath)}
			if !fspath.Within(p.location, top) { // The kubelet follows no symlink out of a volume.
				p.location = filepath.Join(top, m.SubPath)
			}
			p.needsBackup = !filepath.IsAbs(volume) || pathclass.Of(filepath.Join(volume, m.SubPath)).NeedsBackup()
			p.writes = m.Writable && p.needsBackup
			p.isRequested = hasMode(func(mode string) bool { return mode != "" && mode != wellknown.BackupExclude })
			p.isExcluded = hasMode(func(mode string) bool { return mode == wellknown.BackupExclude })
			places = append(places, p)
		}
	}
	return places
}
