package coverage

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// mounting returns an application with mounts of the form VOLUME[#SUBPATH][=MODE][:ro].
func mounting(name string, mounts ...string) control.Application {
	app := control.Application{Name: name}
	for _, mount := range mounts {
		mount, isReadOnly := strings.CutSuffix(mount, ":ro")
		mount, mode, _ := strings.Cut(mount, "=")
		volume, subPath, _ := strings.Cut(mount, "#")
		app.Mounts = append(app.Mounts, control.Mount{Volume: volume, SubPath: subPath, Writable: !isReadOnly})
		if !filepath.IsAbs(volume) {
			app.Claims = append(app.Claims, volume)
		} else if mode != "" || !isReadOnly {
			app.HostVolumes = append(app.HostVolumes, hostvolume.Volume{Path: volume, Mode: mode})
		}
	}
	return app
}

// locate is a Locator for a host on which /link is a symlink to /data, and the claim ns/pv has the directory /data/a.
func locate(volume, subPath string) string {
	return strings.NewReplacer("/link", "/data", "ns/pv", "/data/a", "ns/c/escape", "/").Replace(filepath.Join(volume, subPath))
}

func TestOfApplication(t *testing.T) {
	for name, test := range map[string]struct{ own, other, want string }{
		"its own":                    {"/a /b=live /c=exclude", "/d /a:ro", "[/a /b] map[] map[] []"},
		"a download directory":       {"/a /dl", "/dl", "[/a] map[] map[] [/dl]"},
		"only a system path is left": {"/etc/localtime /srv/db", "/srv/db", "[] map[] map[] [/srv/db]"},
		"it has asked for that":      {"/dl=live", "/dl", "[/dl] map[] map[] []"},
		"only the other has asked":   {"/a", "/a=live:ro", "[] map[] map[] [/a]"},
		"the other writes above":     {"/a /media/dl", "/media", "[/a] map[] map[] [/media/dl]"},
		"a file share has it all":    {"/srv/a /srv/b", "/srv", "[/srv/a /srv/b] map[] map[] []"},
		"a file share and a library": {"/srv/a /srv/media/tv", "/srv /srv/media", "[/srv/a] map[] map[] [/srv/media/tv]"},
		"it reads below a share":     {"ns/c#a ns/c#media:ro", "ns/c", "[ns/c] map[ns/c:[a]] map[ns/c:map[media:other]] [media in ns/c]"},
		"a file manager excludes it": {"/srv/db", "/srv=exclude / /var/log", "[/srv/db] map[] map[] []"},
		"the other writes inside":    {"/site=live", "/site/blog /site/logo:ro", "[/site] map[] map[/site:map[blog:other]] []"},
		"through a symlink":          {"/a /data/dl", "/link/dl", "[/a] map[] map[] [/data/dl]"},
		"subPaths of a claim":        {"ns/c#wiki ns/c#wiki/db", "ns/c#db ns/c:ro", "[ns/c] map[ns/c:[wiki]] map[ns/c:map[db:other]] []"},
		"one subPath is shared":      {"ns/c#wiki ns/c#dl", "ns/c#dl", "[ns/c] map[ns/c:[wiki]] map[ns/c:map[dl:other]] [dl in ns/c]"},
		"it reads another's claim":   {"ns/c:ro ns/d", "ns/c", "[ns/d] map[] map[] [ns/c]"},
		"a claim in a host path":     {"ns/pv ns/d", "/data", "[ns/d] map[] map[] [ns/pv]"},
		"a link out of the volume":   {"/a", "ns/c#escape", "[/a] map[] map[] []"},
	} {
		app := mounting("app", strings.Fields(test.own)...)
		data := OfApplication(app, []control.Application{app, mounting("other", strings.Fields(test.other)...)}, locate)
		if got := fmt.Sprint(data.Own, data.Only, data.Foreign, data.Shared); got != test.want {
			t.Errorf("%s: got %s, want %s", name, got, test.want)
		}
	}
}

// Without annotations, the restore of an application replaces a file exactly if the application mounts it, and no
// other application can write it, apart from through a mount above all of the application's.
func TestRestoreReplacesOnlyOwnFiles(t *testing.T) {
	volumes := []string{"/data", "/link", "/data/a", "/link/b", "ns/pv", "ns/c", "ns/d"}
	subPaths := []string{"", "a", "b", "a/a", "a/b"}
	for seed := range uint64(2000) {
		r := rand.New(rand.NewPCG(seed, 0))
		var apps []control.Application
		for _, name := range []string{"app", "second", "third"} {
			var mounts []string
			for range 1 + r.IntN(3) {
				mount := volumes[r.IntN(len(volumes))] + "#" + subPaths[r.IntN(len(subPaths))]
				if name != "app" && r.IntN(3) == 0 {
					mount += ":ro"
				}
				mounts = append(mounts, mount)
			}
			apps = append(apps, mounting(name, mounts...))
		}
		data := OfApplication(apps[0], apps, locate)

		isReplaced := func(file string) bool {
			return slices.ContainsFunc(data.Own, func(volume string) bool {
				has := func(path string) bool { return fspath.Within(file, locate(volume, path)) }
				isInScope := slices.ContainsFunc(data.Only[volume], has) || (data.Only[volume] == nil && has(""))
				return isInScope && !slices.ContainsFunc(slices.Collect(maps.Keys(data.Foreign[volume])), has)
			})
		}
		isShare := func(m control.Mount) bool {
			return !slices.ContainsFunc(apps[0].Mounts, func(own control.Mount) bool {
				return !fspath.Below(locate(own.Volume, own.SubPath), locate(m.Volume, m.SubPath))
			})
		}
		for _, volume := range volumes {
			for _, subPath := range subPaths {
				file := locate(volume, subPath) + "/file"
				writes := func(app control.Application) bool {
					return slices.ContainsFunc(app.Mounts, func(m control.Mount) bool {
						return m.Writable && fspath.Within(file, locate(m.Volume, m.SubPath)) && !isShare(m)
					})
				}
				if got, want := isReplaced(file), writes(apps[0]) && !slices.ContainsFunc(apps[1:], writes); got != want {
					t.Fatalf("seed %d: %s is replaced: got %t, want %t\n%+v\n%+v", seed, file, got, want, apps, data)
				}
			}
		}
	}
}
