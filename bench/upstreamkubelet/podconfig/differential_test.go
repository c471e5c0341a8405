// Package podconfig compares how a cluster's node reads static pods with how the upstream kubelet reads them.
package podconfig

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/kubelet/config"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

const (
	node = "n"

	yamlPod = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: web\nspec:\n  containers:\n  - name: c\n    image: a\n"
	jsonPod = `{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {"containers": [{"name": "c", "image": "a"}]}}`
)

func withMetadata(fields string) string {
	return strings.Replace(yamlPod, "  name: web\n", "  name: web\n  "+fields+"\n", 1)
}

// pods are manifests that upstream accepts in a file, from a URL, and as the items of a list.
var pods = map[string]string{
	"YAML":                    yamlPod,
	"JSON":                    jsonPod,
	"CRLF":                    strings.ReplaceAll(yamlPod, "\n", "\r\n"),
	"the type in any case":    strings.NewReplacer("apiVersion", "apiversion", "kind", "KIND").Replace(yamlPod),
	"an empty group":          strings.Replace(yamlPod, "v1", "/v1", 1),
	"a namespace":             withMetadata("namespace: default"),
	"empty values":            withMetadata("labels: {}\n  creationTimestamp: null") + "    env: []\nstatus: {}\n",
	"a status":                yamlPod + "status: {phase: Running, startTime: 2026-01-02T03:04:05Z}\n",
	"fields of the server":    withMetadata("creationTimestamp: '2026-01-02T03:04:05Z'\n  resourceVersion: '7'\n  generation: 2\n  selfLink: /a"),
	"managed fields":          withMetadata("managedFields: [{manager: a, operation: Update, fieldsType: FieldsV1, fieldsV1: {'f:spec': {}}}]"),
	"keys that are no text":   withMetadata("labels: {on: a, n: b, 010: c, 1.50: d}"),
	"unknown fields":          yamlPod + "    Image: b\ncolour: red\n",
	"a repeated key":          yamlPod + "    image: b\n",
	"a late merge key":        yamlPod + "    <<: {image: b}\n",
	"an alias":                yamlPod + "    args: &a [x]\n    command: *a\n",
	"tags":                    yamlPod + "    args: [!!binary Lw==, !private x, !!str 1, 2026-01-02]\n",
	"numbers":                 yamlPod + "    resources: {limits: {cpu: 1.0, memory: 1e9}}\n    ports: [{containerPort: 0x50}, {containerPort: 010}, {containerPort: 1_000}]\n",
	"no last newline":         yamlPod + "    args:\n    - |\n      a\n      b",
	"numbers in JSON":         strings.Replace(jsonPod, `"a"`, `"a", "resources": {"limits": {"cpu": 1.0, "memory": 1e9}}`, 1),
	"escapes in JSON":         strings.Replace(jsonPod, `"a"`, `"a\/b", "args": ["\ud83d\ude00"]`, 1),
	"a repeated key in JSON":  strings.Replace(jsonPod, `"spec"`, `"metadata": {"labels": {"a": "b"}}, "spec"`, 1),
	"a repeated list in JSON": strings.Replace(jsonPod, `"a"`, `"a", "args": ["a", "b"], "args": ["c"]`, 1),
}

// listOf returns a PodList with one pod. In YAML it has the form that Talos serves.
func listOf(pod string) string {
	if strings.HasPrefix(pod, "{") {
		return `{"apiVersion": "v1", "kind": "PodList", "metadata": {"resourceVersion": "1"}, "items": [` + pod + `]}`
	}
	return "kind: PodList\nitems:\n  - " + strings.ReplaceAll(pod, "\n", "\n    ") + "\napiversion: v1\n"
}

func TestMain(m *testing.M) {
	_ = time.Local.String() // A kubelet has loaded its time zone for its log before it hashes a pod's timestamps.
	m.Run()
}

func TestFiles(t *testing.T) {
	for name, text := range pods {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "web.json")
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			upstream := config.NewPodConfig(nil, noObserver{})
			config.NewSourceFile(klog.Background(), filepath.Dir(path), node, time.Hour, upstream.Channel(t.Context(), staticpod.SourceFile))
			compare(t, upstream, manifest.New().Lenient().Parse(path, []byte(text)), staticpod.SourceFile, path)
		})
	}
}

func TestResponses(t *testing.T) {
	bodies := map[string]string{
		"a list without items":   `{"apiVersion": "v1", "kind": "PodList"}`,
		"a list with null items": `{"apiVersion": "v1", "kind": "PodList", "items": null}`,
		"an item without a type": listOf(strings.TrimPrefix(yamlPod, "apiVersion: v1\nkind: Pod\n")),
		"an item's wrong type":   listOf(strings.NewReplacer("v1", "v2", "Pod", "pod").Replace(yamlPod)),
		"a byte order mark":      "\uFEFF" + yamlPod,
		"a directive":            "%YAML 1.1\n---\n" + yamlPod + "...\n",
	}
	for name, text := range pods {
		bodies[name], bodies[name+" in a list"] = text, listOf(text)
	}
	for name, text := range bodies {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) }))
			t.Cleanup(server.Close)
			upstream := config.NewPodConfig(nil, noObserver{})
			config.NewSourceURL(klog.Background(), server.URL, nil, node, time.Hour, upstream.Channel(t.Context(), staticpod.SourceHTTP))
			compare(t, upstream, manifest.New().Lenient().ParseResponse("response", []byte(text)), staticpod.SourceHTTP, server.URL)
		})
	}
}

// compare checks that the parser has read upstream's pods, and that the node would adopt them.
func compare(t *testing.T, upstream *config.PodConfig, got manifest.Result, source, location string) {
	t.Helper()
	var want []*v1.Pod
	select {
	case update := <-upstream.Updates():
		want = update.Pods
	case <-time.After(30 * time.Second):
		t.Fatal("upstream rejects the manifest")
	}
	if len(got.Problems) > 0 || len(got.Documents) != len(want) {
		t.Fatalf("got %d pods and the problems %v, want %d pods", len(got.Documents), got.Problems, len(want))
	}

	for i, d := range got.Documents {
		pod := d.Object.(*v1.Pod)
		if diff := cmp.Diff(pod.Spec.Containers, want[i].Spec.Containers); diff != "" {
			t.Errorf("containers (-got +want):\n%s", diff)
		}
		if fmt.Sprint(pod.Labels) != fmt.Sprint(want[i].Labels) {
			t.Errorf("got the labels %v, want %v", pod.Labels, want[i].Labels)
		}
		uids, err := staticpod.UpstreamUIDs(d.AsDecoded(), node, source, location)
		if err != nil || !slices.Contains(uids, want[i].UID) {
			t.Errorf("got the UIDs %v (%v), want %s", uids, err, want[i].UID)
		}
	}
}

type noObserver struct{}

func (noObserver) ObservedPodOnWatch(klog.Logger, *v1.Pod, time.Time) {}
