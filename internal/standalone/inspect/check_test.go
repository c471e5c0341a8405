package inspect

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/rogpeppe/go-internal/txtar"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// corpus writes manifests with one error each, and a few valid ones, into a new
// directory and returns it.
func corpus(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	corpus, err := txtar.ParseFile(filepath.Join("..", "..", "kube", "manifest", "testdata", "corpus.txtar"))
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{
		"good.yaml": twoDocuments, "sub/copy.yaml": twoDocuments, "good.yaml.bak": twoDocuments, ".hidden.yaml": "{",
		"pod-unsupported.yaml": "apiVersion: v1\nkind: Pod\nmetadata: {name: u}\nspec:\n  resourceClaims: [{name: gpu, resourceClaimName: gpu}]\n  containers:\n  - {name: c, image: i}\n",
		"pod-sysctl.yaml":      "apiVersion: v1\nkind: Pod\nmetadata: {name: s}\nspec:\n  securityContext: {sysctls: [{name: net.core.somaxconn, value: '1'}]}\n  containers:\n  - {name: c, image: i}\n",
		"pod-volume.yaml":      "apiVersion: v1\nkind: Pod\nmetadata: {name: v}\nspec:\n  volumes:\n  - {name: vol, iscsi: {targetPortal: 192.0.2.1, iqn: 'iqn.2001-04.example:disk', lun: 0}}\n  containers:\n  - {name: c, image: i, volumeMounts: [{name: vol, mountPath: /v}]}\n",
		"job-unsupported.yaml": "apiVersion: batch/v1\nkind: Job\nmetadata: {name: j}\nspec:\n  template:\n    spec:\n      restartPolicy: Never\n      volumes: [{name: old, flexVolume: {driver: example.com/disk}}]\n      containers: [{name: c, image: i, volumeMounts: [{name: old, mountPath: /v}]}]\n",
		"pod-elsewhere.yaml":   "apiVersion: v1\nkind: Pod\nmetadata: {name: e}\nspec:\n  nodeName: other\n  containers:\n  - {name: c, image: i}\n",
	}
	for i := 0; i < len(corpus.Files); i += 2 {
		files[corpus.Files[i].Name] = string(corpus.Files[i].Data)
	}
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// Check reports the same problems as a node that reads the directory.
func TestCheckMatchesNode(t *testing.T) {
	dir := corpus(t)
	ctx, cancel := context.WithCancel(t.Context())
	var set manifestdir.Set
	err := manifestdir.New(manifestdir.Config{
		Dir: dir, Recursive: true, Parser: apikinds.NewParser(), Check: kubelet.NewCheck("edge-1"), Log: slog.New(slog.DiscardHandler),
		Publish: func(_ context.Context, s manifestdir.Set) { set = s; cancel() },
	}).Run(ctx)
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	got, err := Check(t.Context(), CheckConfig{NodeName: "edge-1", Paths: []string{"."}, ManifestDir: dir})
	if err != nil {
		t.Fatal(err)
	}
	// On a node, the API server checks custom resources.
	custom := apikinds.CheckCustomResources(set.Documents)
	want := control.Check{
		Documents: len(set.Documents) - len(custom), Files: got.Files,
		Problems: ManifestProblems(mergeProblems(set.Problems, custom)), Ignored: ignoredFiles(set.Ignored),
		Applications: describeGroups(grouping.Group(set)),
	}
	if diff := cmp.Diff(got, want, cmpopts.IgnoreTypes(time.Time{})); diff != "" {
		t.Errorf("check (-), node (+):\n%s", diff)
	}
	if got.Documents < 2 || got.Files < 55 || len(got.Ignored) != 2 {
		t.Errorf("%d good documents in %d files, ignored: %v", got.Documents, got.Files, got.Ignored)
	}
	for _, name := range []string{"pod-unsupported.yaml", "pod-sysctl.yaml", "pod-volume.yaml", "pod-elsewhere.yaml", "sub/copy.yaml", "kind-crd.yaml", "job-unsupported.yaml"} {
		if !slices.ContainsFunc(got.Problems, func(f health.Problem) bool { return f.File == name }) {
			t.Errorf("no fault in %s", name)
		}
	}
}

func TestCheckNamesTheField(t *testing.T) {
	dir := corpus(t)
	t.Chdir(dir)
	for file, want := range map[string]health.Problem{
		"pod-unsupported.yaml": {File: "pod-unsupported.yaml", Line: 5, Reason: "Refused", Object: health.Pod("default", "u"), Field: "spec.resourceClaims", Message: "not available to static pods: use a Deployment, or create the pod with kubectl", Hint: "remove the field"},
		"pod-volume.yaml":      {File: "pod-volume.yaml", Line: 6, Reason: "Refused", Object: health.Pod("default", "v"), Field: "spec.volumes[0]", Message: "iscsi: this version cannot mount such volumes", Hint: "remove the field"},
		"pod-sysctl.yaml":      {File: "pod-sysctl.yaml", Line: 1, Reason: "Refused", Object: health.Pod("default", "s"), Message: `forbidden sysctl: "net.core.somaxconn" not allowlisted: add it to the kubelet's setting allowedUnsafeSysctls`},
	} {
		got, err := Check(t.Context(), CheckConfig{NodeName: "edge-1", Paths: []string{file}})
		if err != nil || len(got.Problems) != 1 {
			t.Errorf("%s: %+v, %v", file, got, err)
			continue
		}
		want.Code, want.Severity, want.Column = health.ManifestInvalid, health.Error, got.Problems[0].Column
		if diff := cmp.Diff(got.Problems[0], want); diff != "" {
			t.Errorf("%s: got (-), want (+):\n%s", file, diff)
		}
	}
}
