package inspect

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// configMaps returns files for words of the form FILE=NAME or FILE=NAME@VALUE.
func configMaps(words string) map[string]string {
	files := map[string]string{}
	for word := range strings.FieldsSeq(words) {
		file, object, _ := strings.Cut(word, "=")
		name, value, _ := strings.Cut(object, "@")
		files[file+".yaml"] = fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: %s}, data: {v: a%s}}", name, value)
	}
	return files
}

func TestDirectoryOfAnApplication(t *testing.T) {
	for name, tc := range map[string]struct {
		files, dir string
		whole      bool
		// changes are those of diff, and applications are those of check.
		changes, applications string
	}{
		"in the manifest directory": {
			files: "manifests/blog/web=web@2", dir: "manifests/blog", changes: "update web of blog", applications: "blog",
		},
		"a copy": {
			files: "blog/web=web@2", dir: "blog", changes: "remove db of blog, update web of blog", applications: "blog",
		},
		"a copy under another name": {
			files: "draft/web=web@2 draft/db=db", dir: "draft/", changes: "update web of blog", applications: "blog",
		},
		"a copy with an invalid file": {
			files: "draft/web=web@[ draft/db=db", dir: "draft", changes: "keep web of blog", applications: "blog",
		},
		"a new application": {
			files: "shop/a=a shop/b=b", dir: "shop", changes: "add a of shop, add b of shop", applications: "shop",
		},
		"a file that becomes a directory": {
			files: "wiki/wiki=wiki wiki/a=a", dir: "wiki", changes: "add a of wiki", applications: "wiki",
		},
		"a copy of the manifest directory": {
			files: "draft/wiki=wiki draft/a=a", dir: "draft", changes: "add a of a, remove db of blog, remove web of blog", applications: "a wiki",
		},
		"other manifests": {
			files: "new-manifests/a=a", dir: "new-manifests", changes: "add a of a, remove db of blog, remove web of blog, remove wiki of wiki", applications: "a",
		},
		"on request": {
			files: "shop/a=a", dir: "shop", whole: true, changes: "add a of a, remove db of blog, remove web of blog, remove wiki of wiki", applications: "a",
		},
	} {
		t.Run(name, func(t *testing.T) {
			in, _ := appliedInstance(t, configMaps("blog/web=web blog/db=db wiki=wiki"))
			t.Chdir(in.Root)
			write(t, ".", configMaps(tc.files))

			difference, err := Diff(t.Context(), in, DiffConfig{Paths: []string{tc.dir}, Whole: tc.whole}, control.Report{})
			if err != nil {
				t.Fatal(err)
			}
			// Each application here has the name of its directory, unless the whole manifest directory is compared.
			want := tc.applications
			if strings.HasPrefix(tc.changes, "add a of a") {
				want = manifestdiff.WholeDirectory
			}
			if difference.Replaces != want {
				t.Errorf("diff: replaces %q, want %q", difference.Replaces, want)
			}
			var changes []string
			for _, c := range difference.Changes {
				if c.Action != manifestdiff.Unchanged {
					changes = append(changes, fmt.Sprintf("%s %s of %s", c.Action, strings.TrimPrefix(c.Object, "ConfigMap default/"), c.Application))
				}
			}
			if got := strings.Join(changes, ", "); got != tc.changes {
				t.Errorf("diff: got %q, want %q", got, tc.changes)
			}

			cfg := CheckConfig{NodeName: "edge-1", Paths: []string{tc.dir}, Whole: tc.whole, ManifestDir: in.ManifestDir(), ManifestState: in.ManifestState()}
			checked, err := Check(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			var applications []string
			for _, app := range checked.Applications {
				applications = append(applications, app.Name)
				if !strings.HasPrefix(app.Files[0], tc.dir) {
					t.Errorf("check: got the file %s, want its name as it was given", app.Files[0])
				}
			}
			if got := strings.Join(applications, " "); got != tc.applications {
				t.Errorf("check: got %q, want %q", got, tc.applications)
			}
		})
	}
}
