package preflight

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	corev1 "k8s.io/kubernetes/pkg/apis/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/apptest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var parse, web, settings = apptest.Parse, apptest.Web, apptest.Settings

const mount, claim, usesGreeting = apptest.Mount, apptest.Claim, apptest.UsesGreeting

// A testNode is a node with two CPUs. Its fields may be changed until check reads them.
type testNode struct {
	*Checker
	agent   testAgent
	node    *v1.Node
	pods    []*v1.Pod
	objects []runtime.Object
}

// A testAgent has the facts that a test sets.
type testAgent struct {
	NoAgent
	shortage *health.Problem
	// imageData, if not "", is the directory of the VOLUME /volume of each container.
	imageData string
	image     *runtimeapi.Image
}

func (a *testAgent) Shortage() *health.Problem { return a.shortage }

func (a *testAgent) ImageData(_ context.Context, pod *v1.Pod) []datacheck.ImageData {
	if a.imageData == "" {
		return nil
	}
	return []datacheck.ImageData{{Container: pod.Spec.Containers[0].Name, Path: "/volume", Dir: a.imageData}}
}

// filledDir returns a directory with a file.
func filledDir(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	testkit.WriteFile(t, dir+"/table", "precious")
	return dir
}

func (a *testAgent) LocalImage(context.Context, string) (*runtimeapi.Image, error) {
	return a.image, nil
}

// servingNode returns a node on which each workload among docs has a ready pod.
func servingNode(docs ...manifest.Document) *testNode {
	n := &testNode{node: &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node"}}}
	n.node.Status.Allocatable = v1.ResourceList{v1.ResourceCPU: resource.MustParse("2")}
	n.Checker = New(Config{
		Instance:  &instance.Instance{Root: "/nonexistent"},
		Cluster:   withHolders(nil),
		Disks:     testDisks{},
		DryRun:    func(context.Context, []manifest.Edit) ([]applier.Rejection, error) { return nil, nil },
		DryRunPod: func(context.Context, string, *v1.Pod) (*v1.Pod, error) { return nil, nil },
	}, &n.agent)
	n.serve(docs...)
	return n
}

// serve adds the objects of documents, and a ready pod for each workload.
func (n *testNode) serve(docs ...manifest.Document) {
	for _, d := range docs {
		d.Object = d.Object.DeepCopyObject()
		d.Meta().SetNamespace(d.Key.Namespace)
		d.Meta().SetUID(types.UID(d.Key.String()))
		n.objects = append(n.objects, d.Object)
		if !rollout.IsLongRunning(d.Key) {
			continue
		}

		pod, _ := newPod(d)
		corev1.SetDefaults_Pod(pod)
		pod.UID = types.UID(d.Key.Name)
		pod.Spec.NodeName = n.node.Name
		pod.Status.Conditions = []v1.PodCondition{{Type: v1.PodReady, Status: v1.ConditionTrue}}
		pod.OwnerReferences[0].UID = d.Meta().GetUID()
		n.pods = append(n.pods, pod)
		if d.Key.Kind == "Deployment" {
			set := &appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name, UID: types.UID(pod.Name)}}
			set.Spec.Template = d.Object.(*appsv1.Deployment).Spec.Template
			set.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(d.Meta(), d.GVK)}
			pod.OwnerReferences[0].UID = set.UID
			n.objects = append(n.objects, set)
		}
	}
}

// check runs all checks.
func (n *testNode) check(t *testing.T, r Request) Findings {
	t.Helper()
	objects := append(slices.Clip(n.objects), n.node)
	for _, pod := range n.pods {
		objects = append(objects, pod)
	}
	n.Cluster.Client = fake.NewClientset(objects...)
	r.Sources = r.After
	r.First = len(r.Before) == 0
	found, err := n.Check(t.Context(), r)
	testkit.Must(t, err)
	return found
}

// wantHold checks a request. want is "" if that must pass, and otherwise "OBJECT: PART OF THE MESSAGE".
func (n *testNode) wantHold(t *testing.T, r Request, want string) {
	t.Helper()
	var got string
	for _, p := range n.check(t, r).Problems() {
		got += fmt.Sprintf("%s: %s. ", p.Object.Name, p.Message)
	}
	object, cause, _ := strings.Cut(want, ": ")
	if (got == "") != (want == "") || !strings.HasPrefix(got, object) || !strings.Contains(got, cause) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func edit(t *testing.T, before, after string) Request {
	t.Helper()
	return Request{Edit: rollout.Edit{Before: parse(t, before), After: parse(t, after)}}
}
