package nodestate

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestManifestsBesideData(t *testing.T) {
	const doc = "apiVersion: v1"
	dir, err := filepath.EvalSymlinks(t.TempDir())
	testkit.Must(t, err)
	for name, content := range map[string]string{
		"manifests/shop/app.yaml": doc, "manifests/shop/db/table": "", "manifests/shop/db/settings.json": "{}", "manifests/shop/conf/nginx.conf": "",
		"manifests/synced/app.yaml": doc,
		"wiki/app.yaml":             doc, "wiki/.env": "", "wiki/db/table": "",
		"films/film.json": "{}",
	} {
		testkit.WriteFile(t, filepath.Join(dir, name), content)
	}
	for link, target := range map[string]string{
		"manifests/wiki": "wiki", "manifests/.wiki": "wiki", "manifests/films": "films",
		"manifests/shop/up": "", "wiki/back": "manifests",
	} {
		testkit.Must(t, os.Symlink(filepath.Join(dir, target), filepath.Join(dir, link)))
	}

	l := lister{State: &State{}}
	l.Host.Writable = []string{dir + "/manifests", dir + "/manifests/shop/db", dir + "/manifests/synced", dir + "/wiki/db"}
	testkit.Must(t, l.addDir(dir+"/manifests", "m", nil))

	var got []string
	for _, f := range l.Files {
		got = append(got, f.Name)
	}
	want := []string{"m/shop/app.yaml", "m/shop/conf/nginx.conf", "m/synced/app.yaml", "m/wiki/.env", "m/wiki/app.yaml"}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("files (-got +want):\n%s", diff)
	}
}
