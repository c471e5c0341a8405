package nodestate

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/kustomize"
	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func usedFiles(dir string) ([]string, error) {
	return manifestdir.Used(manifestdir.ReadConfig{Dir: dir, Recursive: true, Parser: apikinds.NewParser(), Kustomize: kustomize.Build})
}

// The manifest directory is m.
func TestManifestsBesideData(t *testing.T) {
	const (
		doc   = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"
		chart = "apiVersion: helm.cattle.io/v1\nkind: HelmChart\nmetadata: {name: a}\nspec: {chart: ./chart}\n"
	)
	type tree = map[string]string
	for name, test := range map[string]struct {
		files, links  tree
		volumes, want string
	}{
		"a volume beside a manifest": {
			files:   tree{"m/app.yaml": doc, "m/conf/nginx.conf": "", "m/db/table": "", "m/db/settings.json": "{}"},
			volumes: "m m/db",
			want:    "m/app.yaml m/conf/nginx.conf",
		},
		"a volume with manifests": {
			files:   tree{"m/synced/app.yaml": doc, "m/synced/.holdfastignore": "db\n", "m/synced/db/old.yaml": doc, "m/synced/film.mkv": ""},
			volumes: "m/synced",
			want:    "m/synced/.holdfastignore m/synced/app.yaml",
		},
		"a volume with a chart": {
			files:   tree{"m/v/app.yaml": chart, "m/v/chart/Chart.yaml": "name: a\n", "m/v/chart/templates/a.tpl": "", "m/v/table": ""},
			volumes: "m/v",
			want:    "m/v/app.yaml m/v/chart/Chart.yaml m/v/chart/templates/a.tpl",
		},
		"what a pod writes to an ignored volume": {
			files:   tree{"m/.holdfastignore": "db\n", "m/db/app.yaml": doc, "secret": ""},
			links:   tree{"m/db/secret": "secret", "m/db/loop": "m/db/loop"},
			volumes: "m/db",
			want:    "m/.holdfastignore",
		},
		"broken links in a volume": {
			files:   tree{"m/db/table": ""},
			links:   tree{"m/db/loop": "m/db/loop", "m/db/gone": "gone", "m/db/through": "m/db/table/x"},
			volumes: "m/db",
		},
		"a linked application": {
			files:   tree{"wiki/app.yaml": doc, "wiki/films/film.mkv": "", "wiki/db/table": ""},
			links:   tree{"m/wiki": "wiki", "m/.unused": "wiki", "wiki/back": "m"},
			volumes: "wiki/db",
			want:    "m/wiki/app.yaml",
		},
		"a linked application that is invalid": {
			files: tree{"wiki/app.yaml": doc + "dat: 1\n"},
			links: tree{"m/wiki": "wiki"},
			want:  "m/wiki/app.yaml",
		},
		"a linked application with a chart": {
			files: tree{"shop/app.yaml": chart, "shop/chart/Chart.yaml": "name: a\n", "shop/table": ""},
			links: tree{"m/shop": "shop"},
			want:  "m/shop/app.yaml m/shop/chart/Chart.yaml",
		},
		"the inputs of a linked kustomization": {
			files: tree{"wiki/kustomization.yaml": "secretGenerator: [{name: a, envs: [.env]}]\n", "wiki/.env": "A=1\n", "wiki/dump.sql": ""},
			links: tree{"m/wiki": "wiki"},
			want:  "m/wiki/.env m/wiki/kustomization.yaml",
		},
		"manifests behind a second link": {
			files: tree{"wiki/app.yaml": doc},
			links: tree{"m/enabled": "enabled", "enabled/wiki": "wiki"},
			want:  "m/enabled/wiki/app.yaml",
		},
		"a base behind a hidden link": {
			files: tree{"m/wiki/kustomization.yaml": "resources: [../.base]\n", "base/kustomization.yaml": "resources: [app.yaml]\n", "base/app.yaml": doc},
			links: tree{"m/.base": "base"},
			want:  "m/.base/app.yaml m/.base/kustomization.yaml m/wiki/kustomization.yaml",
		},
		"a linked library": {
			files: tree{"films/film.json": `{"items": []}`, "films/" + strings.Repeat("deep/", 20) + "film.mkv": ""},
			links: tree{"m/films": "films", "films/gone": "gone"},
		},
		"an ignored link": {
			files: tree{"m/.holdfastignore": "srv\n", "srv/wiki/app.yaml": doc, "srv/film.mkv": ""},
			links: tree{"m/srv": "srv", "m/wiki": "srv/wiki"},
			want:  "m/.holdfastignore m/wiki/app.yaml",
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := fspath.Real(t.TempDir()) + "/"
			for name, content := range test.files {
				testkit.WriteFile(t, dir+name, content)
			}
			for link, target := range test.links {
				testkit.Must(t, os.MkdirAll(filepath.Dir(dir+link), 0o755))
				testkit.Must(t, os.Symlink(dir+target, dir+link))
			}
			s := &State{}
			for volume := range strings.FieldsSeq(test.volumes) {
				s.Host.Writable = append(s.Host.Writable, dir+volume)
			}
			testkit.Must(t, s.addManifests(dir+"m", "m", Options{UsedFiles: usedFiles}))

			got := []string{}
			for _, f := range s.Files {
				got = append(got, f.Name)
			}
			if diff := cmp.Diff(got, strings.Fields(test.want)); diff != "" {
				t.Errorf("files (-got +want):\n%s", diff)
			}
		})
	}
}

func TestOnlyLinksAndVolumesNeedAScan(t *testing.T) {
	dir, errScan := t.TempDir(), errors.New("the scan has failed")
	list := func() error {
		options := Options{UsedFiles: func(string) ([]string, error) { return nil, errScan }}
		return (&State{}).addManifests(dir, "m", options)
	}
	testkit.WriteFile(t, dir+"/shop/app.yaml", "")
	testkit.Must(t, list())

	testkit.Must(t, os.Symlink(t.TempDir(), dir+"/wiki"))
	if err := list(); !errors.Is(err, errScan) {
		t.Errorf("got %v, want the error of the scan", err)
	}
}

func TestLibrariesAndExclusionsBesideManifests(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	dir := fspath.Real(n.ManifestDir())
	backuptest.WriteTree(t, dir, map[string]string{
		"media/app.yaml": "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n", "media/html/index.html": "", "media/dump.sql": "",
		"media/cache/thumbnail": "", "media/films/a/1.mkv": "", "media/films/b/2.mkv": "",
	})
	for _, film := range []string{"a/1.mkv", "b/2.mkv"} {
		testkit.Must(t, os.Truncate(dir+"/media/films/"+film, coverage.MaxUnaskedBytes/2+1))
	}
	node := nodeaccess.Access{Node: n.Instance, Gate: nodeconfig.Config{RootDir: n.Root}.Gate(n.Instance)}
	node.Settings.Backups.Paths = nodeconfig.PathModes{dir + "/media/cache": "exclude", dir + "/media/dump.sql": "exclude"}
	s := &State{Coverage: node.CoverageOf(claimdata.Objects{}, coverage.HostUsage{}, nil)}

	testkit.Must(t, s.addManifests(dir, "m", Options{UsedFiles: usedFiles}))
	var got []string
	for _, f := range s.Files {
		got = append(got, f.Name)
	}
	if diff := cmp.Diff(got, []string{"m/media/app.yaml", "m/media/html/index.html", "m/web.yaml"}); diff != "" {
		t.Errorf("files (-got +want):\n%s", diff)
	}
	if gaps := s.Coverage.Gaps; len(gaps) != 1 || gaps[0].Path != dir+"/media/films" {
		t.Errorf("got the gaps %+v, want the films", gaps)
	}
}
