package preflight

import (
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
)

func TestCheckSurges(t *testing.T) {
	type docs = []string
	// rolling returns a Deployment without data. All have the same image.
	rolling := func(name, cpu, version string) string {
		return strings.Replace(strings.ReplaceAll(web("IMAGE", "resources: {limits: {cpu: "+cpu+"}}", ""), "web", name), "IMAGE", "app:"+version, 1)
	}
	with := func(field, text string) string { return strings.Replace(text, "spec: {", "spec: {"+field+", ", 1) }
	large, edited, renamed := rolling("web", "1200m", "1"), rolling("web", "1200m", "2"), rolling("www", "1200m", "1")
	const held = "web: would not fit next to it: "

	for name, tc := range map[string]struct {
		before, after, others docs
		restart               bool
		prepare               func(*testNode)
		want                  string
	}{
		"there is room":      {before: docs{rolling("web", "1", "1")}, after: docs{rolling("web", "1", "2")}},
		"an edit":            {before: docs{large}, after: docs{edited}, want: held},
		"a restart":          {before: docs{large}, after: docs{large}, restart: true, want: held},
		"a smaller request":  {before: docs{large}, after: docs{rolling("web", "800m", "1")}},
		"Recreate":           {before: docs{large}, after: docs{with("strategy: {type: Recreate}", edited)}},
		"a paused rollout":   {before: docs{large}, after: docs{with("paused: true", edited)}},
		"only more replicas": {before: docs{large}, after: docs{with("replicas: 2", large)}},
		"nothing serves":     {before: docs{large}, after: docs{edited}, prepare: func(n *testNode) { n.pods[0].Status.Conditions = nil }},
		"an earlier template serves": {before: docs{edited}, after: docs{large}, prepare: func(n *testNode) {
			n.objects[0].(*appsv1.Deployment).Annotations = map[string]string{"deployment.kubernetes.io/revision": "2"}
		}},
		"the pod of a failed edit": {before: docs{rolling("web", "1", "1")}, after: docs{rolling("web", "1", "2")}, prepare: func(n *testNode) {
			failed := n.pods[0].DeepCopy()
			failed.Name = "failed"
			failed.Status.Conditions = nil
			n.pods = append(n.pods, failed)
		}},

		"workloads take turns": {before: docs{rolling("a", "600m", "1"), rolling("b", "600m", "1")}, after: docs{rolling("a", "600m", "2"), rolling("b", "600m", "2")}},
		"a sibling makes room": {before: docs{rolling("a", "600m", "1"), rolling("b", "1", "1")}, after: docs{rolling("a", "600m", "2"), rolling("b", "400m", "1")}},
		"a sibling keeps its place": {
			before: docs{rolling("web", "600m", "1"), recreated("db", "1", "")}, after: docs{rolling("web", "600m", "2"), recreated("db", "900m", "")}, want: held,
		},

		"a rename":                  {before: docs{large}, after: docs{renamed}, want: "www: would not fit next to it"},
		"a rename with its Service": {before: docs{large, loadBalancer("web", "80", "")}, after: docs{renamed, loadBalancer("www", "80", "")}},
		"a rename that grows": {
			before: docs{large, loadBalancer("web", "80", "")}, after: docs{rolling("www", "1600m", "1"), loadBalancer("www", "80", "")},
			others: docs{recreated("other", "500m", "")}, want: "www: its pod would be stopped",
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := rollout.Edit{Before: parse(t, tc.before...), After: parse(t, tc.after...), Others: parse(t, tc.others...), Restart: tc.restart}
			n := servingNode(slices.Concat(e.Before, e.Others)...)
			if tc.prepare != nil {
				tc.prepare(n)
			}
			n.wantHold(t, Request{Edit: e}, tc.want)
		})
	}
}
