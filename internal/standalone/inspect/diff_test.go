package inspect

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func write(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// appliedInstance returns a stopped instance that had applied files, and its
// manifest directory.
func appliedInstance(t *testing.T, files map[string]string) (*instance.Instance, string) {
	t.Helper()
	in := stopped(t, nodeconfig.Config{NodeName: "edge-1"})
	write(t, in.ManifestDir(), files)
	ctx, cancel := context.WithCancel(t.Context())
	err := manifestdir.New(manifestdir.Config{
		Dir: in.ManifestDir(), Recursive: true, Parser: manifest.New(), Check: kubelet.NewCheck("edge-1"), Log: slog.New(slog.DiscardHandler),
		StateFile: in.ManifestState(), Publish: func(context.Context, manifestdir.Set) { cancel() },
	}).Run(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return in, in.ManifestDir()
}

// summary abbreviates a difference for comparison.
func summary(d manifestdiff.Difference) []string {
	var all []string
	for _, c := range d.Changes {
		line := string(c.Action) + " " + c.Object + " " + c.Place
		for _, f := range c.Fields {
			line += " " + f.Path
		}
		all = append(all, line)
	}
	for _, f := range d.Problems {
		all = append(all, "fault "+f.File+" "+f.Reason)
	}
	return all
}

func TestDiff(t *testing.T) {
	const (
		pod    = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers:\n  - {name: c, image: one}\n"
		object = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: word}\ndata: {a: b}\n"
		secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: key}\nstringData: {a: b}\n"
	)
	two := strings.Replace(pod, "one", "two", 1)
	broken := strings.Replace(pod, "containers", "containerz", 1)
	for name, test := range map[string]struct {
		files map[string]string // in addition to the applied files
		paths []string
		want  []string
	}{
		"the same directory":      {files: map[string]string{"new/web.yaml": pod, "new/a/o.yaml": object + "---\n" + secret}, paths: []string{"new"}, want: []string{"unchanged ConfigMap default/word a/o.yaml:1", "unchanged Pod default/web web.yaml:1", "unchanged Secret default/key a/o.yaml:6"}},
		"an edit and a loss":      {files: map[string]string{"new/web.yaml": two, "new/n.yaml": strings.Replace(secret, "key", "new", 1), "new/s.yaml": secret}, paths: []string{"new"}, want: []string{"remove ConfigMap default/word objects.yaml:1", "update Pod default/web web.yaml:1 spec.containers[0].image", "unchanged Secret default/key s.yaml:1", "add Secret default/new n.yaml:1"}},
		"a broken file":           {files: map[string]string{"new/web.yaml": broken, "new/objects.yaml": object + "---\n" + secret}, paths: []string{"new"}, want: []string{"unchanged ConfigMap default/word objects.yaml:1", "keep Pod default/web web.yaml:1", "unchanged Secret default/key objects.yaml:6", "fault web.yaml UnknownField"}},
		"a copy":                  {files: map[string]string{"new/web.yaml": pod, "new/copy.yaml": two, "new/objects.yaml": object + "---\n" + secret}, paths: []string{"new"}, want: []string{"unchanged ConfigMap default/word objects.yaml:1", "unchanged Pod default/web web.yaml:1", "unchanged Secret default/key objects.yaml:6", "fault copy.yaml Duplicate"}},
		"a file":                  {files: map[string]string{"elsewhere.yaml": two}, paths: []string{"elsewhere.yaml"}, want: []string{"update Pod default/web elsewhere.yaml:1 spec.containers[0].image"}},
		"a broken file alone":     {files: map[string]string{"elsewhere.yaml": broken}, paths: []string{"elsewhere.yaml"}, want: []string{"fault elsewhere.yaml UnknownField"}},
		"its own directory":       {want: []string{"unchanged ConfigMap default/word objects.yaml:1", "unchanged Pod default/web web.yaml:1", "unchanged Secret default/key objects.yaml:6"}},
		"a file of the directory": {files: map[string]string{"manifests/web.yaml": broken}, want: []string{"unchanged ConfigMap default/word objects.yaml:1", "keep Pod default/web web.yaml:1", "unchanged Secret default/key objects.yaml:6", "fault web.yaml UnknownField"}},
	} {
		t.Run(name, func(t *testing.T) {
			in, _ := appliedInstance(t, map[string]string{"web.yaml": pod, "objects.yaml": object + "---\n" + secret})
			t.Chdir(in.Root)
			write(t, ".", test.files)
			got, err := Diff(t.Context(), in, DiffConfig{Paths: test.paths}, control.Report{})
			if err != nil || got.Running || got.Node != "edge-1" {
				t.Fatalf("got %+v, %v", got, err)
			}
			if diff := cmp.Diff(summary(got), test.want); diff != "" {
				t.Errorf("got (-), want (+):\n%s", diff)
			}
			if want := name == "the same directory" || name == "its own directory"; got.None() != want {
				t.Errorf("no difference: got %v, want %v", got.None(), want)
			}
		})
	}
}

// An edit that the API server rejected is still a difference.
func TestDiffAgainstAcceptedDocuments(t *testing.T) {
	const object = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: word}\ndata: {a: edited}\n"
	in, dir := appliedInstance(t, map[string]string{"o.yaml": object})
	accepted := `{"version":1,"documents":[{"file":"o.yaml","line":1,"namespace":"default",` +
		`"written":{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"word"},"data":{"a":"b"}}}]}`
	write(t, in.Path("state"), map[string]string{"applied.json": accepted})
	write(t, dir, map[string]string{
		"k/kustomization.yaml": "resources: [s.yaml]\nnamePrefix: p-\n",
		"k/s.yaml":             "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {ports: [{port: 80}]}\n",
		"g.yaml":               "apiVersion: example.com/v1\nkind: Gadget\nmetadata: {name: g}\n",
	})
	got, err := Diff(t.Context(), in, DiffConfig{}, control.Report{})
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"update ConfigMap default/word o.yaml:1 data.a", "add Gadget g g.yaml:1", "add Service default/p-web k/kustomization.yaml:1"}
	if diff := cmp.Diff(summary(got), want); diff != "" {
		t.Errorf("got (-), want (+):\n%s", diff)
	}
}

func TestDiffErrors(t *testing.T) {
	in, dir := appliedInstance(t, nil)
	for name, paths := range map[string][]string{
		"nothing there": {filepath.Join(dir, "none.yaml")}, "two directories": {dir, in.Root},
	} {
		if _, err := Diff(t.Context(), in, DiffConfig{Paths: paths}, control.Report{}); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
	write(t, in.Path("state"), map[string]string{"manifests.json": `{"version":99}`})
	if _, err := Diff(t.Context(), in, DiffConfig{}, control.Report{}); err == nil || !strings.Contains(err.Error(), "99") {
		t.Errorf("of a newer release: %v", err)
	}
}

func TestDiffReportsNameConflicts(t *testing.T) {
	in, dir := appliedInstance(t, nil)
	pod := func(name string) string { return strings.Replace(twoDocuments, "name: web", "name: "+name, 1) }
	write(t, dir, map[string]string{"a.yaml": pod("web")})
	for name, test := range map[string]struct {
		source control.Source
		want   string
	}{
		"none":        {control.Source{}, "the pod starts"},
		"the API's":   {control.Source{Name: "api", Objects: []control.SourceObject{{Kind: "Pod", Namespace: "default", Name: "web-edge-1"}}}, "the pod starts, but gets no mirror pod because the API already has a pod default/web-edge-1"},
		"a URL's":     {control.Source{Name: "http", Objects: []control.SourceObject{{Kind: "Pod", Namespace: "default", Name: "web", Pod: "web-edge-1"}}}, "the pod is skipped because source http already provides a pod default/web-edge-1"},
		"its own":     {control.Source{Name: "file", Objects: []control.SourceObject{{Kind: "Pod", Namespace: "default", Name: "web", Pod: "web-edge-1"}}}, "the pod starts"},
		"another one": {control.Source{Name: "api", Objects: []control.SourceObject{{Kind: "Pod", Namespace: "app", Name: "web-edge-1"}}}, "the pod starts"},
	} {
		got, err := Diff(t.Context(), in, DiffConfig{}, control.Report{Sources: []control.Source{test.source}})
		if err != nil || len(got.Changes) != 2 || got.Changes[1].Effect != test.want {
			t.Errorf("%s: got %+v, %v; want %s", name, got.Changes, err, test.want)
		}
	}
}

func TestNoteRolledBack(t *testing.T) {
	version := func(text string) []manifest.Document {
		return []manifest.Document{{Key: manifest.Key{Kind: "Deployment", Name: "web"}, File: "web.yaml", Written: []byte(text)}}
	}
	problems := []health.Problem{{Code: health.RolledBack, File: "web.yaml"}}
	for compared, want := range map[string]string{
		"failed":    "not applied, because this edit was rolled back; at a retry, pods stop",
		"corrected": "pods stop",
	} {
		changes := []manifestdiff.Change{
			{Action: manifestdiff.Update, Place: "web.yaml:1", Effect: "pods stop"},
			{Action: manifestdiff.Update, Place: "db.yaml:1"},
		}
		noteRolledBack(changes, rollout.Edit{Before: version("failed"), After: version(compared)}, problems)
		if changes[0].Effect != want || changes[1].Effect != "" {
			t.Errorf("the %s version: got %+v, want the effect %q on the first change only", compared, changes, want)
		}
	}
}

func TestDiffSaysWhatIsNotCheckedOrWaits(t *testing.T) {
	files := func(version string) map[string]string {
		return map[string]string{
			"shop.yaml": "{apiVersion: v1, kind: ConfigMap, metadata: {name: shop}, data: {a: " + version + "}}",
			"db.yaml": "{apiVersion: v1, kind: Pod, metadata: {name: db}, spec: {volumes: [{name: d, hostPath: {path: /srv/" + version + "}}], " +
				"containers: [{name: c, image: db, volumeMounts: [{name: d, mountPath: /data}]}]}}",
		}
	}
	in, dir := appliedInstance(t, files("old"))
	write(t, dir, files("new"))

	for state, want := range map[string]string{
		"Good":    "",
		"Paused":  "the change waits while its application is paused",
		"Stopped": "the change waits while its application is stopped",
	} {
		report := control.Report{Applications: []control.Application{{Name: "shop", State: state, Stopped: state == "Stopped"}}}
		got, err := Diff(t.Context(), in, DiffConfig{}, report)
		if err != nil || len(got.Changes) != 2 {
			t.Fatalf("got %+v, %v", got, err)
		}
		if effect := got.Changes[0].Effect; effect != want {
			t.Errorf("%s: got the effect %q, want %q", state, effect, want)
		}
		if effect := got.Changes[1].Effect; !strings.HasSuffix(effect, "does not check that a static pod keeps its data") {
			t.Errorf("%s: got the effect %q for the static pod", state, effect)
		}
		if !strings.Contains(strings.Join(got.Unchecked, ""), "no check has run") {
			t.Errorf("got the omitted checks %q, want all", got.Unchecked)
		}
	}
}
