package standalone

import (
	"os"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// An empty manifest directory would remove the applied pods, so one that has
// gone missing is not recreated.
func TestManifestDirIsCreatedOnce(t *testing.T) {
	for name, test := range map[string]struct {
		documents string
		created   bool
	}{
		"nothing was applied": {"", true},
		"a document was applied": {
			`{"file":"a.yaml","line":1,"written":{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"word","namespace":"default"}}}`, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			in := &instance.Instance{Root: t.TempDir()}
			if err := os.Mkdir(in.Path("state"), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(in.ManifestState(), []byte(`{"version":1,"documents":[`+test.documents+`]}`), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := createManifestDir(in.ManifestDir(), in); err != nil {
				t.Fatal(err)
			}
			if _, err := os.Stat(in.ManifestDir()); (err == nil) != test.created {
				t.Errorf("created: %v, want %v", err == nil, test.created)
			}
		})
	}
}

func TestMayPrune(t *testing.T) {
	for name, test := range map[string]struct {
		set      manifestdir.Set
		fallback *nodeconfig.Fallback
		want     bool
	}{
		"ordinarily":                  {want: true},
		"during a rebase":             {set: manifestdir.Set{Git: manifestdir.GitOperation{Name: "rebase"}}},
		"without the revision":        {set: manifestdir.Set{RevisionLost: true}},
		"with the last good settings": {fallback: &nodeconfig.Fallback{}},
	} {
		e := &environment{cfg: nodeconfig.Config{Fallback: test.fallback}}
		if got := e.mayPrune(test.set); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestWarningOfGitOperation(t *testing.T) {
	expectCodes(t, dirWarnings(manifestdir.Set{}))

	for operation, remedy := range map[string]string{
		"rebase":   "git rebase --abort",
		"merge":    "git merge --abort",
		"checkout": "remove /m/.git/marker",
	} {
		warnings := dirWarnings(manifestdir.Set{Git: manifestdir.GitOperation{Name: operation, Marker: "/m/.git/marker"}})
		expectCodes(t, warnings, health.GitInProgress)
		if !strings.Contains(string(warnings[0].Hint), remedy) {
			t.Errorf("%s: got the hint %q, want %q in it", operation, warnings[0].Hint, remedy)
		}
	}
}
