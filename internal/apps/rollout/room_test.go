package rollout

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestLacksRoom(t *testing.T) {
	rolling := web("web:2", "", "")
	recreate := strings.Replace(rolling, "spec: {", "spec: {strategy: {type: Recreate}, ", 1)
	full := v1.Node{Status: v1.NodeStatus{Allocatable: v1.ResourceList{v1.ResourcePods: resource.MustParse("1")}}}
	pressed := v1.Node{Spec: v1.NodeSpec{Taints: []v1.Taint{{Key: v1.TaintNodeDiskPressure}}}}
	placed, waiting := &v1.Pod{Spec: v1.PodSpec{NodeName: "node"}}, &v1.Pod{}
	for name, tc := range map[string]struct {
		after, state string
		node         v1.Node
		neighbour    []*v1.Pod
		shortage     *health.Problem
		want         string
	}{
		"room":                  {after: rolling, state: "ready"},
		"a full store":          {after: recreate, state: "ready", shortage: &health.Problem{}, want: "the store accepts no new objects"},
		"pressure":              {after: recreate, state: "ready", node: pressed, want: "the node has the taint node.kubernetes.io/disk-pressure"},
		"tolerated pressure":    {after: web("web:2", "", "tolerations: [{operator: Exists}]"), state: "ready", node: pressed},
		"nothing to lose":       {after: recreate, state: "crashing", node: pressed},
		"no place for a surge":  {after: rolling, state: "ready", node: full, want: "the node runs its limit of 1 pods"},
		"the old pod's place":   {after: recreate, state: "ready", node: full},
		"an extra replica":      {after: rolling, state: "ready", node: full, neighbour: []*v1.Pod{placed, placed, placed, waiting}},
		"a neighbour that fits": {after: rolling, state: "ready", node: full, neighbour: []*v1.Pod{placed, placed, placed}, want: "the node runs its limit of 1 pods"},
	} {
		pod := podIn(tc.state, "old", epoch)
		pod.Spec.NodeName = "node"
		s := snapshotOf(1, pod, epoch)
		s.pods = append(s.pods, tc.neighbour...)
		s.nodes = []v1.Node{tc.node}
		edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, tc.after)}
		if got, _ := s.lacksRoom(edit, edit.After[0], tc.shortage); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestNeverFits(t *testing.T) {
	const huge = "resources: {limits: {memory: 512Gi}}"
	for name, tc := range map[string]struct{ container, pod, nodeName, want string }{
		"it fits":             {"resources: {limits: {memory: 512Mi}}", "", "node", ""},
		"a mistyped unit":     {huge, "", "node", "a pod requests 512Gi of memory, and the node has 4Gi"},
		"a mistyped selector": {"", "nodeSelector: {zone: typo}", "node", "the node does not match their nodeSelector or affinity"},
		"it never ran":        {huge, "", "", ""},
	} {
		pod := podIn("lost", "old", epoch)
		pod.Spec.NodeName = tc.nodeName
		s := snapshotOf(1, pod, epoch)
		s.nodes = []v1.Node{{Status: v1.NodeStatus{Allocatable: v1.ResourceList{v1.ResourceMemory: resource.MustParse("4Gi")}}}}
		if got, _ := s.neverFits(parse(t, web("web:1", tc.container, tc.pod))[0]); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
