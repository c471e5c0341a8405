package coverage

import (
	"os"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A container that replaces an excluded directory by a symlink must not exclude another application's data.
func TestListedPathFollowsOnlyTheOwnersLinks(t *testing.T) {
	dir := fspath.Real(t.TempDir())
	for _, name := range []string{"data", "films", "db"} {
		testkit.Must(t, os.Mkdir(dir+"/"+name, 0o755))
	}
	testkit.Must(t, os.Symlink("films", dir+"/owners"))
	testkit.Must(t, os.Symlink("../db", dir+"/data/cache"))

	c := Survey(Node{
		Settings: nodeconfig.Backups{Paths: nodeconfig.PathModes{dir + "/owners": "exclude", dir + "/data/cache": "exclude"}},
		Host:     fakeHost{},
		Places:   NewPlaces(mounttable.Table{}, []string{dir + "/data"}),
	})
	for path, want := range map[string]bool{"/films/2026": true, "/owners": true, "/db": false} {
		if got := c.Excludes(dir + path); got != want {
			t.Errorf("%s is excluded: got %t", path, got)
		}
	}
}
