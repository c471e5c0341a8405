package handover

import (
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const web = `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"web"},"spec":{"containers":[{"name":"main","image":"web:1"}]}}`

func write(t *testing.T, path, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

// upstreamNode returns a node on which an upstream kubelet runs the manifest web.yaml, and the pod's
// UID. That the UID is upstream's is tested in test/integration/differential.
func upstreamNode(t *testing.T) (StaticConfig, types.UID) {
	t.Helper()
	root := t.TempDir()
	cfg := StaticConfig{Root: root, Node: "n1", Path: filepath.Join(root, "manifests"), StateFile: filepath.Join(root, "adopted.json")}
	file := filepath.Join(cfg.Path, "web.yaml")
	write(t, file, web)
	uids, err := staticpod.UpstreamUIDs([]byte(web), cfg.Node, staticpod.SourceFile, file)
	if err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(root, "pods", string(uids[0]), "etc-hosts"), "")
	write(t, filepath.Join(root, "logs", "default_web-n1_"+string(uids[0]), "main", "0.log"), "")
	return cfg, uids[0]
}

func open(t *testing.T, cfg StaticConfig) *StaticPods {
	t.Helper()
	s, err := NewStaticPods(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestAdopt(t *testing.T) {
	cfg, uid := upstreamNode(t)
	adopt := func(file, written string, own types.UID) types.UID { // each in a new process
		return open(t, cfg).Adopt(manifest.Document{File: file, Written: []byte(written)}, staticpod.SourceFile, own)
	}
	write(t, cfg.StateFile, "{damaged")
	if got := adopt("web.yaml", web, "own"); got != uid {
		t.Errorf("the running pod: got %q, want %q", got, uid)
	}
	if got := adopt("moved.yaml", web, "own"); got != uid {
		t.Errorf("a moved manifest: got %q, want %q", got, uid)
	}
	if got := adopt("web.yaml", strings.Replace(web, "web:1", "web:2", 1), "edited"); got != "" {
		t.Errorf("an edited manifest: got %q, want no adoption", got)
	}
	cfg.Path, cfg.StateFile = filepath.Join(cfg.Path, "web.yaml"), filepath.Join(cfg.Root, "unwritable", "adopted.json")
	if got := adopt("web.yaml", web, "own"); got != uid {
		t.Errorf("staticPodPath is a file, and nothing can be recorded: got %q, want %q", got, uid)
	}
}

func TestNewerState(t *testing.T) {
	cfg, _ := upstreamNode(t)
	write(t, cfg.StateFile, `{"version":2,"uids":[]}`)
	if _, err := NewStaticPods(cfg, slog.New(slog.DiscardHandler)); err == nil {
		t.Error("a newer state file is accepted")
	}
}

func TestResizes(t *testing.T) {
	memory := func(amount string) v1.ResourceRequirements {
		return v1.ResourceRequirements{Limits: v1.ResourceList{v1.ResourceMemory: resource.MustParse(amount)}}
	}
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{UID: "uid"},
		Spec:       v1.PodSpec{Containers: []v1.Container{{Name: "main", Resources: memory("1Gi")}}},
		Status: v1.PodStatus{
			Conditions:        []v1.PodCondition{{Type: v1.PodResizeInProgress}},
			ContainerStatuses: []v1.ContainerStatus{{Name: "main", Resources: new(memory("2Gi"))}},
		},
	}
	synced := make(chan struct{})
	r := Resizes{Root: t.TempDir(), Synced: synced, Pods: func() []*v1.Pod { return []*v1.Pod{pod} }, Log: slog.New(slog.DiscardHandler)}
	actuated := filepath.Join(r.Root, actuatedFile)
	write(t, actuated, "upstream's")

	stopped, cancel := context.WithCancel(t.Context())
	cancel()
	if err := r.Run(stopped); err != nil || !exists(actuated) {
		t.Fatalf("a kubelet that never had its pods removed the record (%v)", err)
	}

	close(synced)
	stop := testkit.Run(t, r.Run)
	testkit.Until(t, "the outdated record is removed", func() bool { return !exists(actuated) })
	stop()
	for name, want := range map[string]string{allocatedFile: "1Gi", actuatedFile: "2Gi"} {
		var file struct{ Data string }
		content, err := os.ReadFile(filepath.Join(r.Root, name))
		if err != nil || json.Unmarshal(content, &file) != nil || !strings.Contains(file.Data, `{"main":{"limits":{"memory":"`+want+`"}}}`) {
			t.Errorf("%s: got %s (%v), want a limit of %s", name, content, err, want)
		}
	}
}

// A pod can be resized between the two kubelets, also on a node that upstream has never run on.
func TestResizesAreRecordedWithoutAResize(t *testing.T) {
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "uid"}, Spec: v1.PodSpec{Containers: []v1.Container{{Name: "main"}}}}
	r := Resizes{Root: t.TempDir(), Pods: func() []*v1.Pod { return []*v1.Pod{pod} }}
	testkit.Must(t, r.save())
	for _, name := range []string{allocatedFile, actuatedFile} {
		if content, err := os.ReadFile(filepath.Join(r.Root, name)); err != nil || !strings.Contains(string(content), "main") {
			t.Errorf("%s: got %s (%v), want the pod's container", name, content, err)
		}
	}
}

func TestActuatedContainersInheritThePodsLimits(t *testing.T) {
	one, two := resource.MustParse("1"), resource.MustParse("2")
	pod := &v1.Pod{Spec: v1.PodSpec{
		Resources:  &v1.ResourceRequirements{Limits: v1.ResourceList{v1.ResourceCPU: two, v1.ResourceMemory: resource.MustParse("1Gi")}},
		Containers: []v1.Container{{Name: "main", Resources: v1.ResourceRequirements{Limits: v1.ResourceList{v1.ResourceCPU: one}}}},
	}}
	r := Resizes{Root: t.TempDir(), Pods: func() []*v1.Pod { return []*v1.Pod{pod} }}
	testkit.Must(t, r.save())
	for name, want := range map[string]string{allocatedFile: `{"cpu":"1"}`, actuatedFile: `{"cpu":"1","memory":"1Gi"}`} {
		var file struct{ Data string }
		content, err := os.ReadFile(filepath.Join(r.Root, name))
		if err != nil || json.Unmarshal(content, &file) != nil || !strings.Contains(file.Data, `{"main":{"limits":`+want+`}}`) {
			t.Errorf("%s: got %s (%v), want the limits %s", name, content, err, want)
		}
	}
}
