package inspect

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifesturl"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/podsource"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

const twoDocuments = `apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  containers:
  - {name: c, image: i}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: word}
`

func TestDirSourceStates(t *testing.T) {
	now := time.Now()
	for name, test := range map[string]struct {
		state manifestdir.State
		want  control.SourceState
	}{
		"read":                         {manifestdir.State{LastGood: now, Set: manifestdir.Set{Known: true}}, control.SourceOK},
		"read, and not any more":       {manifestdir.State{LastGood: now, Failed: "gone", Set: manifestdir.Set{Known: true}}, control.SourceFailing},
		"not read in this run":         {manifestdir.State{Failed: "gone", Set: manifestdir.Set{Known: true}}, control.SourceRestored},
		"not looked at yet":            {manifestdir.State{Set: manifestdir.Set{Known: true}}, control.SourceRestored},
		"never read, in no run at all": {manifestdir.State{Failed: "gone"}, control.SourceSilent},
	} {
		t.Run(name, func(t *testing.T) {
			if got := DirSource("/m", "n", test.state); got.State != test.want {
				t.Errorf("got %q, want %q", got.State, test.want)
			}
		})
	}
}

func TestDirSource(t *testing.T) {
	docs := manifest.New().Parse("a.yaml", []byte(twoDocuments)).Documents
	got := DirSource("/m", "Edge-1", manifestdir.State{LastGood: time.Now(), Set: manifestdir.Set{
		Known: true, Documents: docs, Kept: []manifest.Key{docs[1].Key}, Ignored: []string{"web.yaml.bak", "more/"},
		Problems: []manifest.Problem{{File: "b.yaml", Line: 3, Reason: manifest.ReasonUnknownField, Message: "unknown field", Hint: "fix it"}},
	}})
	got.LastGood = time.Time{}
	want := control.Source{
		Name: "file", Place: "/m", State: control.SourceOK,
		Objects: []control.SourceObject{
			{Kind: "Pod", Namespace: "default", Name: "web", Pod: "web-edge-1", Place: "a.yaml:1"},
			{Kind: "ConfigMap", Namespace: "default", Name: "word", Place: "a.yaml:8", Kept: true},
		},
		Problems: []health.Problem{{Code: health.ManifestInvalid, Severity: health.Error, File: "b.yaml", Line: 3, Reason: "UnknownField", Message: "unknown field", Hint: "fix it"}},
		Ignored: []control.IgnoredFile{
			{File: "web.yaml.bak", Reason: "not a manifest: the name must end in .yaml, .yml or .json"},
			{File: "more/", Reason: "subdirectories are not read"},
		},
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("got (-), want (+):\n%s", diff)
	}
}

func TestOfflineSources(t *testing.T) {
	in := stopped(t, nodeconfig.Config{NodeName: "edge-1", ManifestDir: "/m"})
	shown := func() control.Source {
		t.Helper()
		r, err := Offline(t.Context(), in)
		if err != nil || len(r.Sources) != 1 {
			t.Fatalf("got %+v, %v", r, err)
		}
		return r.Sources[0]
	}
	if s := shown(); s.State != control.SourceSilent || len(s.Objects) != 0 {
		t.Errorf("nothing saved: %+v", s)
	}
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(in.Path("state", "manifests.json"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(`{"version":1,"documents":[{"file":"a.yaml","line":8,"written":{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"word","namespace":"default"}}}]}`)
	if s := shown(); s.State != control.SourceRestored || len(s.Objects) != 1 || s.Objects[0].Place != "a.yaml:8" || s.Place != "/m" {
		t.Errorf("one document saved: %+v", s)
	}
	write(`{"version":`)
	if s := shown(); s.State != control.SourceSilent || !strings.Contains(s.Message, "manifests.json") {
		t.Errorf("damaged: %+v", s)
	}
}

func TestAPISource(t *testing.T) {
	now := time.Now()
	pod := func(source, namespace, name string) *v1.Pod {
		return &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, Annotations: map[string]string{staticpod.SourceAnnotation: source}}}
	}
	pods := []*v1.Pod{pod("api", "default", "z"), pod("file", "default", "web-edge-1"), pod("api", "default", "a"), pod("api", "app", "y")}
	got := APISource("127.0.0.1:6443", pods, podsource.State{LastGood: now, Failed: "away", Since: now})
	want := control.Source{
		Name: "api", Place: "https://127.0.0.1:6443", State: control.SourceFailing, LastGood: now, Message: "away", Since: now,
		Objects:  []control.SourceObject{{Kind: "Pod", Namespace: "app", Name: "y"}, {Kind: "Pod", Namespace: "default", Name: "a"}, {Kind: "Pod", Namespace: "default", Name: "z"}},
		Problems: []health.Problem{},
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("got (-), want (+):\n%s", diff)
	}
	for state, want := range map[podsource.State]control.SourceState{
		{LastGood: now}:                  control.SourceOK,
		{Restored: true, Failed: "away"}: control.SourceRestored,
		{Failed: "away"}:                 control.SourceSilent,
		{}:                               control.SourceSilent,
	} {
		if got := APISource("", nil, state).State; got != want {
			t.Errorf("%+v: got %q, want %q", state, got, want)
		}
	}
	restored := APISource("", nil, podsource.State{Restored: true, RestoredFrom: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), Failed: "away"})
	if got, want := restored.Message, "pods run from the checkpoint of 2026-01-02T03:04:05Z: away"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A static pod that loses a name conflict is marked. An API pod is not, because it
// runs anyway.
func TestLeftOutIsMarked(t *testing.T) {
	sources := []control.Source{
		{Name: "file", Objects: []control.SourceObject{
			{Kind: "Pod", Namespace: "default", Name: "web", Pod: "web-edge-1"},
			{Kind: "Pod", Namespace: "app", Name: "web", Pod: "web-edge-1"},
			{Kind: "ConfigMap", Namespace: "default", Name: "web-edge-1"},
		}},
		{Name: "http", Objects: []control.SourceObject{{Kind: "Pod", Namespace: "default", Name: "web", Pod: "web-edge-1"}}},
		{Name: "api", Objects: []control.SourceObject{{Kind: "Pod", Namespace: "default", Name: "web-edge-1"}}},
	}
	problems := []health.Problem{{Source: "file", Object: health.Pod("default", "web-edge-1"), Message: "a"}, {Source: "api", Object: health.Pod("default", "web-edge-1"), Message: "b"}}
	var got []bool
	for _, s := range AddSourceProblems(sources, problems) {
		for _, o := range s.Objects {
			got = append(got, o.LeftOut)
		}
	}
	if diff := cmp.Diff(got, []bool{true, false, false, false, false}); diff != "" {
		t.Errorf("got (-), want (+):\n%s", diff)
	}
}

func TestSourceProblems(t *testing.T) {
	since := time.Now()
	got := AddSourceProblems([]control.Source{{Name: "file"}, {Name: "api"}}, []health.Problem{
		{Object: health.Pod("default", "web-edge-1"), Message: "left out", Since: since, Source: "api"}, {Object: health.Node("edge-1"), Message: "unhealthy"},
	})
	want := []control.Source{{Name: "file"}, {Name: "api", Problems: []health.Problem{
		{Reason: "Duplicate", Object: health.Pod("default", "web-edge-1"), Message: "left out", Since: since, Source: "api"},
	}}}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("got (-), want (+):\n%s", diff)
	}
}

func TestURLSource(t *testing.T) {
	now := time.Now()
	docs := manifest.New().Parse("", []byte("apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec: {containers: [{name: c, image: i}]}\n")).Documents
	docs[0].File = "https://h/pods"
	set := manifesturl.Set{Documents: docs, Known: true, Kept: []manifest.Key{docs[0].Key}}
	got := URLSource("edge-1", manifesturl.State{Set: set, Address: "https://h/pods", Failed: "away", Since: now, LastGood: now})
	want := control.Source{
		Name: "http", Place: "https://h/pods", State: control.SourceFailing, LastGood: now, Message: "away", Since: now,
		Objects:  []control.SourceObject{{Kind: "Pod", Namespace: "default", Name: "web", Pod: "web-edge-1", Place: "https://h/pods:1", Kept: true}},
		Problems: []health.Problem{},
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("got (-), want (+):\n%s", diff)
	}
	for _, test := range []struct {
		state manifesturl.State
		want  control.SourceState
	}{
		{manifesturl.State{Failed: "away"}, control.SourceSilent},
		{manifesturl.State{Set: set, Failed: "away", Restored: true, LastGood: now}, control.SourceRestored},
		{manifesturl.State{Set: set, LastGood: now}, control.SourceOK},
	} {
		if got := URLSource("n", test.state).State; got != test.want {
			t.Errorf("%+v: got %s, want %s", test.state, got, test.want)
		}
	}
}

func TestOfflineURL(t *testing.T) {
	in := stopped(t, nodeconfig.Config{NodeName: "edge-1", ManifestDir: "/m", ManifestURL: manifesturl.Source{URL: "https://h/pods?token=secret"}})
	r, err := Offline(t.Context(), in)
	if err != nil || len(r.Sources) != 2 {
		t.Fatalf("got %+v, %v", r, err)
	}
	if s := r.Sources[1]; s.Name != "http" || s.Place != "https://h/pods" || s.State != control.SourceSilent {
		t.Errorf("nothing saved: %+v", s)
	}
	text := `{"version":1,"answered":"2026-01-02T03:04:05Z","documents":[{"file":"https://h/pods","line":3,"written":{"apiVersion":"v1","kind":"Pod","metadata":{"name":"web","namespace":"default"},"spec":{}}}]}`
	if err := os.WriteFile(in.ManifestURLState(), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if r, err = Offline(t.Context(), in); err != nil {
		t.Fatal(err)
	}
	if s := r.Sources[1]; s.State != control.SourceRestored || s.LastGood.IsZero() || len(s.Objects) != 1 || s.Objects[0].Pod != "web-edge-1" {
		t.Errorf("one document saved: %+v", s)
	}
}
