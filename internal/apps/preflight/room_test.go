package preflight

import (
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestCheckNode(t *testing.T) {
	rolling := web("web:2", "", "")
	recreate := strings.Replace(rolling, "spec: {", "spec: {strategy: {type: Recreate}, ", 1)
	huge := web("web:1", "resources: {limits: {cpu: 512}}", "")

	type step = func(*testNode)
	down := func(n *testNode) { n.pods[0].Status.Conditions = nil }
	unplaced := func(n *testNode) { n.pods[0].Spec.NodeName = "" }
	pressed := func(n *testNode) { n.node.Spec.Taints = []v1.Taint{{Key: v1.TaintNodeDiskPressure}} }
	fullStore := func(n *testNode) { n.agent.shortage = &health.Problem{} }
	full := func(n *testNode) { n.node.Status.Allocatable[v1.ResourcePods] = resource.MustParse("1") }
	neighbor := func(nodeName string) step {
		return func(n *testNode) {
			owner := metav1.OwnerReference{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "other", Controller: new(true)}
			meta := metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprint("other-", len(n.pods)), OwnerReferences: []metav1.OwnerReference{owner}}
			n.pods = append(n.pods, &v1.Pod{ObjectMeta: meta, Spec: v1.PodSpec{NodeName: nodeName}})
		}
	}
	placed, waiting := neighbor("node"), neighbor("")

	for name, tc := range map[string]struct {
		after   string
		prepare []step
		want    string
	}{
		"room":                 {rolling, nil, ""},
		"a full store":         {recreate, []step{fullStore}, "web: the store accepts no new objects"},
		"pressure":             {recreate, []step{pressed}, "web: the node has the taint node.kubernetes.io/disk-pressure"},
		"tolerated pressure":   {web("web:2", "", "tolerations: [{operator: Exists}]"), []step{pressed}, ""},
		"nothing to lose":      {recreate, []step{pressed, down}, ""},
		"no place for a surge": {rolling, []step{full}, "web: the node runs its limit of 1 pods"},
		"the old pod's place":  {recreate, []step{full}, ""},
		"an extra replica":     {rolling, []step{full, placed, placed, placed, waiting}, ""},
		"a neighbor that fits": {rolling, []step{full, placed, placed, placed}, "web: the node runs its limit of 1 pods"},

		"a mistyped unit":     {huge, []step{down}, "web: a pod requests 512 of cpu, and the node has 2"},
		"a mistyped selector": {web("web:1", "", "nodeSelector: {zone: typo}"), []step{down}, "web: the node does not match their nodeSelector or affinity"},
		"it never ran":        {huge, []step{down, unplaced}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := edit(t, web("web:1", "", ""), tc.after)
			n := servingNode(r.Before...)
			for _, prepare := range tc.prepare {
				prepare(n)
			}
			n.wantHold(t, r, tc.want)
		})
	}
}
