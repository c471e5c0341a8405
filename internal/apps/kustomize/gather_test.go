package kustomize

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

type diskInputs struct{}

func (diskInputs) Read(path string) ([]byte, error) { return os.ReadFile(path) }
func (diskInputs) Track(string)                     {}

func TestSplitChangesNoDocument(t *testing.T) {
	content := files{
		kustomization:        "resources: [a, b]\nnamespace: ns\ncommonAnnotations: {top: x}\n",
		"a/" + kustomization: listsA + "commonAnnotations: {own: x}\n", "a/a.yaml": configMap("a", "1\n---\n2\n\n"),
		"b/" + kustomization: "configMapGenerator: [{name: g, files: [v]}]\n", "b/v": "text\n\n",
	}
	dir := t.TempDir()
	write(t, dir, content)
	whole, err := Build(dir, diskInputs{})
	if err != nil {
		t.Fatal(err)
	}
	docs := manifest.New().ParseGenerated(kustomization, whole).Documents
	want := map[string]string{"a/" + kustomization: string(docs[0].Written), "b/" + kustomization: string(docs[1].Written)}

	got := map[string]string{}
	for _, d := range read(t, content).Documents {
		got[d.File] = string(d.Written)
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
}

func TestBrokenGatheredDirectory(t *testing.T) {
	dir, state := t.TempDir(), filepath.Join(t.TempDir(), "state.json")
	write(t, dir, files{
		kustomization:        "resources: [a, b]\n",
		"a/" + kustomization: listsA, "a/a.yaml": configMap("a", "1"),
		"b/" + kustomization: listsA, "b/a.yaml": configMap("b", "1"),
	})
	w := watch(t, dir, state, Build)
	w.want(t, "a=1 b=1")
	w.stop()

	write(t, dir, files{"a/a.yaml": "{\n", "b/a.yaml": configMap("b", "2")})
	w = watch(t, dir, state, Build)
	w.want(t, "a=1 b=2 !a/"+kustomization)
	write(t, dir, files{"a/a.yaml": configMap("a", "2")})
	w.want(t, "a=2 b=2")
}

func TestListsHaveTheObjectsOfAWholeBuild(t *testing.T) {
	const (
		generates = "configMapGenerator: [{name: config, literals: [v=1]}]\n"
		pod       = "{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: c, image: i, args: [$(V)], envFrom: [{configMapRef: {name: config}}]}]}}\n"
		account   = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}}\n"
		binding   = "{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: r}, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: r}, " +
			"subjects: [{kind: ServiceAccount, name: robot, namespace: default}]}\n"
		renames = `patches: [{target: {name: config}, options: {allowNameChange: true}, patch: "{apiVersion: v1, kind: ConfigMap, metadata: {name: other}}"}]` + "\n"
	)
	config := configMap("config", "1")
	for name, tt := range map[string]struct {
		a, aObjects, b, bObjects string
		apart                    bool
	}{
		"plain directories":             {"", config, "", pod, true},
		"a generator for itself":        {generates, pod, "", account, true},
		"equal names in two namespaces": {generates + "namespace: a\n", pod, generates + "namespace: b\n", pod, true},
		"build metadata":                {"buildMetadata: [originAnnotations]\n", config, "", pod, true},
		"a generator for another":       {generates, account, "", pod, false},
		"a prefix":                      {"namePrefix: a-\n", config, "", pod, false},
		"a name in between":             {"namePrefix: a-\n" + generates, account, "", strings.Replace(pod, "name: config", "name: a-config", 1), false},
		"a patch of the name":           {renames, config, "", pod, false},
		"a subject that has moved":      {"namespace: a\n", account, "namespace: b\n", binding, false},
		"a variable":                    {"vars: [{name: V, objref: {apiVersion: v1, kind: ConfigMap, name: config}}]\n", config, "", pod, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			write(t, dir, files{
				kustomization:        "resources: [a, more]\n",
				"a/" + kustomization: listsA + tt.a, "a/a.yaml": tt.aObjects,
				"more/" + kustomization:   "resources: [b]\n",
				"more/b/" + kustomization: listsA + tt.b, "more/b/a.yaml": tt.bObjects,
			})
			parser, builds := apikinds.NewParser(), 0
			set, _, err := manifestdir.Read(manifestdir.ReadConfig{Dir: dir, Recursive: true, Parser: parser, Kustomize: func(dir string, in manifestdir.Inputs) ([]byte, error) {
				builds++
				return Build(dir, in)
			}})
			testkit.Must(t, err)
			whole, err := Build(dir, diskInputs{})
			testkit.Must(t, err)

			texts := func(docs []manifest.Document) (all []string) {
				for _, d := range docs {
					all = append(all, string(d.Written))
				}
				return slices.Sorted(slices.Values(all))
			}
			if diff := cmp.Diff(texts(set.Documents), texts(parser.ParseGenerated(kustomization, whole).Documents)); diff != "" || len(set.Problems) > 0 {
				t.Errorf("problems %v, and (-got +want):\n%s", set.Problems, diff)
			}
			if (builds == 2) != tt.apart {
				t.Errorf("got %d builds of two directories", builds)
			}
		})
	}
}

func TestListBuildsOnlyWhatChanges(t *testing.T) {
	dir := t.TempDir()
	content := files{kustomization: "resources: [a, b]\n"}
	for _, name := range []string{"a", "b", "c"} {
		content[name+"/"+kustomization], content[name+"/a.yaml"] = listsA, configMap(name, "1")
	}
	write(t, dir, content)
	var untouched atomic.Int64
	w := watch(t, dir, "", func(dir string, in manifestdir.Inputs) ([]byte, error) {
		objects, err := Build(dir, in)
		untouched.Add(int64(bytes.Count(objects, []byte("name: b\n"))))
		return objects, err
	})
	w.want(t, "a=1 b=1")
	write(t, dir, files{"a/a.yaml": configMap("a", "2")})
	w.want(t, "a=2 b=1")
	write(t, dir, files{kustomization: "resources: [a, b, c]\n"})
	w.want(t, "a=2 b=1 c=1")
	if got := untouched.Load(); got != 1 {
		t.Errorf("the untouched directory was built %d times", got)
	}
}

// The new file has an old modification time, as after rsync -a.
func TestBaseThatIsReplacedDuringABuild(t *testing.T) {
	for name, afterRun := range map[string]int64{"within a part": 1, "between two parts": 2} {
		t.Run(name, func(t *testing.T) {
			top := t.TempDir()
			write(t, top, files{"base/" + kustomization: listsA, "base/a.yaml": configMap("a", "1"), "next": configMap("a", "2")})
			write(t, top+"/manifests", files{
				kustomization:          "resources: [one, two]\n",
				"one/" + kustomization: "resources: [../../base]\nnamespace: one\n",
				"two/" + kustomization: "resources: [../../base]\nnamespace: two\n",
			})
			var runs atomic.Int64
			w := watch(t, top+"/manifests", "", func(dir string, in manifestdir.Inputs) ([]byte, error) {
				objects, err := Build(dir, in)
				if runs.Add(1) == afterRun {
					err = errors.Join(err, os.Rename(top+"/next", top+"/base/a.yaml"))
				}
				return objects, err
			})
			w.want(t, "a=2 a=2")
		})
	}
}
