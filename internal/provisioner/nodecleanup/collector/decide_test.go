package collector

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func in(key string, values ...string) v1.NodeSelectorRequirement {
	return v1.NodeSelectorRequirement{Key: key, Operator: v1.NodeSelectorOpIn, Values: values}
}

func host(names ...string) v1.NodeSelectorRequirement { return in(v1.LabelHostname, names...) }

func allOf(expressions ...v1.NodeSelectorRequirement) v1.NodeSelectorTerm {
	return v1.NodeSelectorTerm{MatchExpressions: expressions}
}

func anyOf(terms ...v1.NodeSelectorTerm) *v1.VolumeNodeAffinity {
	return &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: terms}}
}

func node(name string, labels map[string]string) *metav1.PartialObjectMetadata {
	return &metav1.PartialObjectMetadata{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels},
	}
}

func TestLost(t *testing.T) {
	nodes := newNodeSet([]*metav1.PartialObjectMetadata{
		node("a.example.com", map[string]string{v1.LabelHostname: "a", "zone": "z1"}),
		node("unlabelled", nil),
	})
	named := func(name string) v1.NodeSelectorTerm {
		return v1.NodeSelectorTerm{MatchFields: []v1.NodeSelectorRequirement{in("metadata.name", name)}}
	}
	notA := v1.NodeSelectorRequirement{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpNotIn, Values: []string{"a"}}
	for _, tc := range []struct {
		name     string
		affinity *v1.VolumeNodeAffinity
		want     bool
	}{
		{"host gone", anyOf(allOf(host("x"))), true},
		{"all hosts gone", anyOf(allOf(host("x", "y")), allOf(host("z"))), true},
		{"host gone, and its zone alive", anyOf(allOf(host("x"), in("zone", "z1"))), true},
		{"host gone, or an empty zone", anyOf(allOf(host("x")), allOf(in("zone", "z2"))), true},
		{"expressions intersect", anyOf(allOf(host("a", "x"), host("x", "y"))), true},

		{"label differs from the name", anyOf(allOf(host("a"))), false},
		{"node without the label", anyOf(allOf(host("unlabelled"))), false},
		{"one of several hosts left", anyOf(allOf(host("x", "a"))), false},
		{"host left its zone", anyOf(allOf(host("a"), in("zone", "z2"))), false},
		{"host gone, or a zone that is alive", anyOf(allOf(host("x")), allOf(in("zone", "z1"))), false},
		{"host gone, or a node by field", anyOf(allOf(host("x")), named("unlabelled")), false},
		{"host gone, or any but one", anyOf(allOf(host("x")), allOf(notA)), false},

		{"unknown: no affinity", nil, false},
		{"unknown: nothing required", &v1.VolumeNodeAffinity{}, false},
		{"unknown: no terms", anyOf(), false},
		{"unknown: empty term", anyOf(allOf()), false},
		{"unknown: zone only", anyOf(allOf(in("zone", "z2"))), false},
		{"unknown: fields only", anyOf(named("x")), false},
		{"unknown: contradiction", anyOf(allOf(host("x"), host("y"), host("y"))), false},
		{"unknown: invalid value", anyOf(allOf(host("not a label"))), false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			pv := &v1.PersistentVolume{Spec: v1.PersistentVolumeSpec{NodeAffinity: tc.affinity}}
			local, _ := Drivers{}.driverOf(pv)
			if got := nodes.lost(newLocalVolume(pv, local)); got != tc.want {
				t.Errorf("lost = %v, want %v", got, tc.want)
			}
		})
	}
}
