package localpv

import (
	"fmt"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

func TestNodeSelector(t *testing.T) {
	selector, err := labels.Parse(NodeSelector("worker"))
	if err != nil {
		t.Fatal(err)
	}
	selects := func(set map[string]string) bool {
		t.Helper()
		selected := selector.Matches(labels.Set(set))
		if hidden := Hidden(&v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Labels: set}}, "worker"); hidden == selected {
			t.Errorf("labels %v: selected is %t, and Hidden is %t", set, selected, hidden)
		}
		return selected
	}

	for name, set := range map[string]map[string]string{
		"the node's own":        NodeLabels("worker"),
		"none":                  nil,
		"a value that is wrong": {LabelledSelector: "worker"},
	} {
		if !selects(set) {
			t.Errorf("a PV is not selected if its labels are %s", name)
		}
	}
	others := 0
	for i := range 5000 {
		if selects(NodeLabels(fmt.Sprint("worker-", i))) {
			others++
		}
	}
	if others > 2 {
		t.Errorf("the PVs of %d of 5,000 other nodes are selected", others)
	}
}

// TestNodeLabelsAreStable guards the labels that existing PVs have.
func TestNodeLabelsAreStable(t *testing.T) {
	const want = "holdfast.dev/node-hash-1=7,holdfast.dev/node-hash-2=b,holdfast.dev/node-hash-3=7"
	if got := labels.Set(NodeLabels("worker")).String(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
