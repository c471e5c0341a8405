package localpv

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

func TestName(t *testing.T) {
	for in, want := range map[[3]string]string{
		{"mount1", "test-node", "sc1"}:   "aaaafef5",
		{"symlink2", "test-node", "sc1"}: "23645a36",
		{"t1", "n1", "fast"}:             "e1eb9d45",
		{"disk-294", "n1", "fast"}:       "285ee5",
		{"d1", "1.2.3.4", "fast"}:        "e86803be",
		{"d", "11.2.3.4", "fast"}:        "e86803be",
	} {
		if got := Name(in[0], in[1], in[2]); got != "local-pv-"+want {
			t.Errorf("Name%q = %s, want %s", in, got, want)
		}
	}
	if FallbackName("/d1", "1.2.3.4", "fast") == FallbackName("/d", "11.2.3.4", "fast") {
		t.Error("the fallback is as ambiguous as the name")
	}
}

func TestCapacity(t *testing.T) {
	for bytes, want := range map[int64]string{
		12345: "12345", 10<<20 + 5: "10Mi", 63<<20 - 10: "62Mi", 9<<30 + 999<<20: "10215Mi", 13<<30 - 1: "12Gi", 3<<40 + 2<<30 + 1<<20: "3074Gi",
	} {
		if got := Capacity(bytes).String(); got != want {
			t.Errorf("Capacity(%d) = %s, want %s", bytes, got, want)
		}
	}
}

func node(name, hostname, uid string) *v1.Node {
	return &v1.Node{ObjectMeta: metav1.ObjectMeta{
		Name: name, UID: types.UID("00000000-0000-0000-0000-00000000000" + uid), Labels: map[string]string{v1.LabelHostname: hostname, "zone": "z"},
	}}
}

func TestLabelsOfAClass(t *testing.T) {
	n := node("a", "h", "1")
	fast := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "fast"}}
	slow := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "slow"}}
	s := &settings.Settings{
		NodeLabelsForPV: []string{"zone"}, LabelsForPV: map[string]string{"disk": "any", "team": "db"},
		StorageClassMap: map[string]settings.Class{"fast": {}, "slow": {}},
	}
	earlier := New(n, s, fast, diskprobe.Entry{})
	s.StorageClassMap["fast"] = settings.Class{LabelsForPV: map[string]string{"disk": "nvme", "zone": "own"}}

	for class, want := range map[*storagev1.StorageClass]map[string]string{
		fast: {"disk": "nvme", "team": "db", "zone": "own"},
		slow: {"disk": "any", "team": "db", "zone": "z"},
	} {
		pv := New(n, s, class, diskprobe.Entry{})
		if diff := cmp.Diff(pv.Labels, want); diff != "" {
			t.Errorf("labels of class %s (-got +want):\n%s", class.Name, diff)
		}
		if changes := LabelChanges(pv, n, s); len(changes) > 0 {
			t.Errorf("a new PV of class %s needs the changes %v", class.Name, changes)
		}
	}
	if diff := cmp.Diff(LabelChanges(earlier, n, s), map[string]*string{"disk": new("nvme"), "zone": new("own")}); diff != "" {
		t.Errorf("changes of an earlier PV (-got +want):\n%s", diff)
	}
}

func TestOwnership(t *testing.T) {
	me := node("a", "h", "1")
	inZone := []v1.NodeSelectorTerm{{MatchExpressions: []v1.NodeSelectorRequirement{{Key: "zone", Operator: "Exists"}}}}
	for name, tc := range map[string]struct {
		maker    *v1.Node
		nameOnly bool
		want     string
	}{
		"mine":                       {me, false, "owned"},
		"useNodeNameOnly":            {me, true, "owned"},
		"the hostname has changed":   {node("a", "old", "1"), false, "owned"},
		"the Node was recreated":     {node("a", "h", "2"), false, "inherited"},
		"my name is a prefix":        {node("a-2", "h", "2"), true, "on the node"},
		"a selector includes me too": {node("b", "other", "2"), false, "foreign"},
	} {
		s := &settings.Settings{UseNodeNameOnly: tc.nameOnly, StorageClassMap: map[string]settings.Class{"": {Selector: inZone}}}
		got := "owned"
		switch pv := New(tc.maker, s, &storagev1.StorageClass{}, diskprobe.Entry{}); {
		case !OnNode(pv, me):
			got = "foreign"
		case !Owned(pv, me):
			got = "on the node"
		case Inherited(pv, me):
			got = "inherited"
		}
		if got != tc.want {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
}

func TestOptions(t *testing.T) {
	pv := New(node("a", "h", "1"), &settings.Settings{UseAlphaAPI: true, UseNodeNameOnly: true}, &storagev1.StorageClass{}, diskprobe.Entry{})
	switch {
	case pv.Annotations[AnnProvisionedBy] != "local-volume-provisioner-a":
		t.Errorf("provisioner: got %q, want local-volume-provisioner-a", pv.Annotations[AnnProvisionedBy])
	case pv.Spec.NodeAffinity == nil:
		t.Error("the PV has no node affinity")
	case !strings.HasPrefix(pv.Annotations[AnnAlphaAffinity], `{"requiredDuringSchedulingIgnoredDuringExecution":{"nodeSelectorTerms":`):
		t.Errorf("got the alpha annotation %q, want a required affinity", pv.Annotations[AnnAlphaAffinity])
	}
}
