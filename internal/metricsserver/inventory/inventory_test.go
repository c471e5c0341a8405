package inventory

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/holdfast-dev/holdfast/test/harness/benchkit"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func pod(namespace, name, node string, labels map[string]string) *PartialPod {
	var p PartialPod
	p.Metadata.Namespace, p.Metadata.Name, p.Metadata.Labels, p.Spec.NodeName = namespace, name, labels, node
	return &p
}

func describe(view [][]Object) (lines []string) {
	for _, o := range slices.Concat(view...) {
		lines = append(lines, fmt.Sprintln(o.Namespace, o.Name, o.Node.Value(), maps.Collect(o.Labels.All)))
	}
	return lines
}

// TestModel compares random changes and lists with a map, and checks that views are immutable.
func TestModel(t *testing.T) {
	seed := testkit.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	word := func(n int) string { return strconv.Itoa(random.IntN(n)) }
	var pods Pods
	model, stale := map[string]string{}, map[string]string{}
	for range 2000 {
		earlier := pods.View("", "")
		before := describe(earlier)
		for range 3 {
			p := pod(word(3), word(5), word(2), map[string]string{word(2): word(2)})
			if random.IntN(4) == 0 {
				p.Spec.Volumes = []PartialVolume{{Claim: &struct{}{}}}
			}
			switch key, n := p.Metadata.Namespace+p.Metadata.Name, random.IntN(20); {
			case n == 0:
				pods.BeginList()
				stale = maps.Clone(model)
			case n == 1:
				pods.EndList()
				maps.DeleteFunc(model, func(key, _ string) bool { return stale[key] != "" })
			case n < 8:
				pods.Delete(p)
				delete(model, key)
			default:
				pods.Put(p)
				model[key] = fmt.Sprintln(p.Metadata.Namespace, p.Metadata.Name, p.Spec.NodeName, p.Metadata.Labels)
				delete(stale, key)
			}
		}
		view := pods.View("", "")
		if diff := cmp.Diff(describe(view), slices.Sorted(maps.Values(model))) + cmp.Diff(describe(earlier), before); diff != "" || len(view) != len(pods.namespaces) {
			t.Fatalf("seed %d, %d namespaces kept (-got +want):\n%s", seed, len(pods.namespaces), diff)
		}
		for _, node := range []string{"0", "1"} {
			want := len(slices.DeleteFunc(slices.Concat(view...), func(o Object) bool { return !o.HasClaim || o.Node.Value() != node }))
			if got := pods.WithClaims(node); got != want {
				t.Fatalf("seed %d: WithClaims(%s) = %d, want %d", seed, node, got, want)
			}
		}
	}
}

func TestMemory(t *testing.T) {
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	const count = 30_000
	var pods Pods
	before := heap()
	for i := range count {
		pods.Put(pod(fmt.Sprint("team-", i/300), fmt.Sprint("frontend-5d8f7c9b6d-", i), fmt.Sprint("node-", i%1000), map[string]string{
			"app.kubernetes.io/name": "frontend", "app.kubernetes.io/instance": "shop", "pod-template-hash": strconv.Itoa(i / 5),
		}))
	}
	if each := (heap() - before) / count; each > 250 {
		t.Errorf("a pod takes %d bytes", each)
	}
	runtime.KeepAlive(&pods)
}

func wholePod() *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "ns", Name: "web", GenerateName: "w", UID: "u", ResourceVersion: "7", Generation: 3,
			Labels: map[string]string{"a": "b", "empty": ""}, Annotations: map[string]string{"c": "d"},
		},
		Spec: corev1.PodSpec{NodeName: "n1", Hostname: "h", HostNetwork: true, Containers: []corev1.Container{{Name: "c"}}},
	}
}

func TestPartialPod(t *testing.T) {
	want := pod("ns", "web", "n1", wholePod().Labels)
	want.Metadata.ResourceVersion, want.Metadata.UID, want.Spec.Containers = "7", "u", []PartialContainer{{Name: "c"}}
	var fromProto, fromJSON PartialPod
	data, err := wholePod().Marshal()
	testkit.Must(t, err)
	testkit.Must(t, fromProto.Unmarshal(data))
	if diff := cmp.Diff(want, &fromProto); diff != "" {
		t.Errorf("from protobuf (-want +got):\n%s", diff)
	}

	data, err = json.Marshal(wholePod())
	testkit.Must(t, err)
	testkit.Must(t, json.Unmarshal(data, &fromJSON))
	if diff := cmp.Diff(want, &fromJSON); diff != "" {
		t.Errorf("from JSON (-want +got):\n%s", diff)
	}
}

func TestVolumesWithClaims(t *testing.T) {
	for name, test := range map[string]struct {
		source corev1.VolumeSource
		want   bool
	}{
		"claim":      {corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "c"}}, true},
		"ephemeral":  {corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}, true},
		"inline CSI": {corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{Driver: "d"}}, false},
	} {
		whole := wholePod()
		whole.Spec.Volumes = []corev1.Volume{{Name: "token"}, {Name: "data", VolumeSource: test.source}}
		var fromProto, fromJSON PartialPod
		data, err := whole.Marshal()
		testkit.Must(t, err)
		testkit.Must(t, fromProto.Unmarshal(data))
		data, err = json.Marshal(whole)
		testkit.Must(t, err)
		testkit.Must(t, json.Unmarshal(data, &fromJSON))

		for format, p := range map[string]*PartialPod{"protobuf": &fromProto, "JSON": &fromJSON} {
			var pods Pods
			pods.Put(p)
			if got := pods.WithClaims("n1") > 0; got != test.want {
				t.Errorf("%s in %s: got %t, want %t", name, format, got, test.want)
			}
		}
	}
}

func FuzzPartialPod(f *testing.F) {
	data, err := wholePod().Marshal()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data)
	f.Fuzz(func(t *testing.T, data []byte) {
		var p PartialPod
		if p.Unmarshal(data) != nil {
			return
		}
		if got := maps.Collect(NewLabels(p.Metadata.Labels).All); !maps.Equal(got, p.Metadata.Labels) {
			t.Errorf("got %q, want %q", got, p.Metadata.Labels)
		}
	})
}

func TestNodeMissingFromAList(t *testing.T) {
	var notified []string
	nodes := NewNodes(func(n *corev1.Node) { notified = append(notified, "+"+n.Name) }, func(name string) { notified = append(notified, "-"+name) })
	for _, name := range []string{"a", "b"} {
		nodes.BeginList()
		nodes.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
		nodes.EndList()
	}
	if got := strings.Join(notified, " "); got != "+a +b -a" || len(nodes.View("")) != 1 {
		t.Errorf("notified %q, and kept %v", got, nodes.View(""))
	}
}

func TestSelection(t *testing.T) {
	s := Selection{Labels: labels.Set{"os": "linux"}.AsSelector(), Fields: fields.ParseSelectorOrDie("spec.unschedulable=false"), SkipTaints: []string{"virtual"}}
	for want, change := range map[string]func(*corev1.Node){
		"":                      func(n *corev1.Node) { n.Spec.Taints = []corev1.Taint{{Key: "other"}} },
		SkipAnnotation:          func(n *corev1.Node) { n.Annotations = map[string]string{SkipAnnotation: "true"} },
		"--node-selector":       func(n *corev1.Node) { n.Labels = nil },
		"--node-field-selector": func(n *corev1.Node) { n.Spec.Unschedulable = true },
		"taint virtual":         func(n *corev1.Node) { n.Spec.Taints = []corev1.Taint{{Key: "virtual"}} },
	} {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"os": "linux"}}}
		change(node)
		if got := s.WhySkipped(node); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("got %q, want %q in it", got, want)
		}
	}
}

func TestRuns(t *testing.T) {
	var pods Pods
	var db PartialPod
	db.Spec.NodeName, db.Metadata.Namespace, db.Metadata.Name = "n1", "shop", "db"
	pods.Put(&db)
	for args, want := range map[[3]string]bool{
		{"n1", "shop", "db"}: true, {"n2", "shop", "db"}: false, {"n1", "bank", "db"}: false, {"n1", "", "db"}: false, {"n1", "shop", ""}: false,
	} {
		if got := pods.Runs(args[0], args[1], args[2]); got != want {
			t.Errorf("%q: got %t", args, got)
		}
	}
}

// BenchmarkPartialPod decodes a pod with one container, its environment and status, and managed fields.
func BenchmarkPartialPod(b *testing.B) {
	pod := wholePod()
	resources := corev1.ResourceRequirements{Requests: quantities("250m", "64Mi"), Limits: quantities("1", "128Mi")}
	container := corev1.Container{Name: "app", Image: "registry.example/shop/app:1.2.3", Resources: resources}
	for i := range 10 {
		container.Env = append(container.Env, corev1.EnvVar{Name: fmt.Sprint("SETTING_", i), Value: "a value"})
	}
	pod.Spec.Containers = []corev1.Container{container}
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "app", Image: container.Image, Resources: &resources}}
	for range 5 {
		pod.Status.Conditions = append(pod.Status.Conditions, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()})
	}
	for _, manager := range []string{"kube-controller-manager", "kubelet"} {
		pod.ManagedFields = append(pod.ManagedFields, metav1.ManagedFieldsEntry{Manager: manager, FieldsV1: metav1.NewFieldsV1(strings.Repeat(" ", 1000))})
	}
	data, err := pod.Marshal()
	testkit.Must(b, err)

	benchkit.Run(b, "own", func() error { return new(PartialPod).Unmarshal(data) })
	benchkit.Run(b, "library", func() error { return new(corev1.Pod).Unmarshal(data) })
}
