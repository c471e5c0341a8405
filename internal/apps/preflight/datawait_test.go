package preflight

import (
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/apps/writers"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// statefulSets parses words of the form NAME=DIRECTORY[,VERSION[,SHARES]].
func statefulSets(t *testing.T, words string) (docs []manifest.Document) {
	t.Helper()
	for word := range strings.FieldsSeq(words) {
		name, rest, _ := strings.Cut(word, "=")
		fields := strings.Split(rest+",,", ",")
		result := apikinds.NewParser().Parse(name+".yaml", fmt.Appendf(nil, `---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: %s, annotations: {holdfast.dev/shares-data: "%t"}}, spec: {selector: {matchLabels: {a: b}},
  template: {metadata: {labels: {a: b}}, spec: {volumes: [{name: v, hostPath: {path: /srv/%s}}],
  containers: [{name: c, image: "db:v%s", volumeMounts: [{name: v, mountPath: /data}]}]}}}}`, name, fields[2] != "", fields[0], fields[1]))
		if len(result.Problems) > 0 {
			t.Fatal(result.Problems)
		}
		docs = append(docs, result.Documents...)
	}
	return docs
}

func TestEditThatWouldWaitForData(t *testing.T) {
	// The workloads of before and serving have ready pods. Those of manual too, but are in no application.
	for name, tc := range map[string]struct {
		before, after, serving, manual, waiting, stopped string
		isOff, want                                      bool
	}{
		"a directory of its own":   {before: "a=a", after: "a=new", serving: "b=b"},
		"another's directory":      {before: "a=a", after: "a=b", serving: "b=b", want: true},
		"the rule is off":          {before: "a=a", after: "a=b", serving: "b=b", isOff: true},
		"sharing is declared":      {before: "a=a", after: "a=b,,shares", serving: "b=b"},
		"sharing is withdrawn":     {before: "a=b,1,shares", after: "a=b,2", serving: "b=b", want: true},
		"a stopped application's":  {before: "a=a", after: "a=b", stopped: "b=b", want: true},
		"a workload of kubectl":    {before: "a=a", after: "a=b", manual: "b=b", want: true},
		"a sibling's":              {before: "a=a b=b", after: "a=b b=b", want: true},
		"the sibling is removed":   {before: "a=a b=b", after: "a=b"},
		"the siblings swap":        {before: "a=a b=b", after: "a=b b=a"},
		"a copy waits":             {before: "a=a", after: "a=a,2", waiting: "b=a"},
		"a copy is stopped":        {before: "a=a", after: "a=a,2", stopped: "b=a"},
		"the edit adds a copy":     {before: "a=a", after: "a=a,2 b=a"},
		"a copy runs nevertheless": {before: "a=a", after: "a=a,2", manual: "b=a", want: true},
	} {
		t.Run(name, func(t *testing.T) {
			n := servingNode(statefulSets(t, tc.before+" "+tc.serving+" "+tc.manual)...)
			n.Settings.OneWriter = new(!tc.isOff)
			for _, d := range statefulSets(t, tc.waiting) {
				n.serve(d)
				waiting := v1.ContainerState{Waiting: &v1.ContainerStateWaiting{Reason: reason.DataInUse, Message: "it waits"}}
				n.pods[len(n.pods)-1].Status = v1.PodStatus{ContainerStatuses: []v1.ContainerStatus{{State: waiting}}}
			}

			declared := &writers.Declarations{Workloads: map[workload.Key]writers.Declaration{}}
			for _, d := range statefulSets(t, strings.Join([]string{tc.before, tc.serving, tc.waiting, tc.stopped}, " ")) {
				declared.Workloads[rollout.WorkloadKey(d.Key)] = writers.Declaration{Document: d}
			}
			r := Request{Edit: rollout.Edit{Before: statefulSets(t, tc.before), After: statefulSets(t, tc.after)}, Declared: declared}
			r.History.WithoutData = true // none of the directories exists
			if got := n.check(t, r).Problems(); (len(got) > 0) != tc.want {
				t.Errorf("got the problems %v, want held: %t", got, tc.want)
			}
		})
	}
}

// A user's template may name the owner's directory, while the user's pod runs from an earlier template.
func TestTemplateWithoutItsPodsHoldsNoEdit(t *testing.T) {
	n := servingNode(statefulSets(t, "owner=db user=db")...)
	r := Request{Edit: rollout.Edit{Before: statefulSets(t, "owner=db,1"), After: statefulSets(t, "owner=db,2")}}
	if got := n.check(t, r).Problems(); len(got) == 0 {
		t.Error("the edit is not held, although another pod runs on its directory")
	}

	n.pods[1].Spec.Volumes = []v1.Volume{{Name: "v", VolumeSource: v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}}}
	if got := n.check(t, r).Problems(); len(got) > 0 {
		t.Errorf("a template holds the edit: %v", got)
	}
}
