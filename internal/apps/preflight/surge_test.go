package preflight

import (
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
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
			n.objects[0].(*appsv1.Deployment).Spec.Template.Spec.Hostname = "later"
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

func TestCheckSurgesWithoutReadyPod(t *testing.T) {
	large := web("app:1", "resources: {limits: {cpu: 1200m}}", "")
	ended := func(why string) v1.ContainerState {
		return v1.ContainerState{Terminated: &v1.ContainerStateTerminated{Reason: why, ExitCode: 137}}
	}
	running := v1.ContainerState{Running: &v1.ContainerStateRunning{}}
	backoff := v1.ContainerState{Waiting: &v1.ContainerStateWaiting{Reason: reason.CrashLoopBackOff}}
	const held = "web: would not fit next to it: "

	for name, tc := range map[string]struct {
		state, last v1.ContainerState
		prepare     func(*testNode, *Request)
		want        string
	}{
		"after a shutdown":  {state: ended(reason.Interrupted), want: held},
		"it runs again":     {state: running, last: ended(reason.Interrupted), want: held},
		"it has crashed":    {state: ended("Error")},
		"a crash loop":      {state: backoff, last: ended("Error")},
		"between crashes":   {state: running, last: ended("Error")},
		"a failed revision": {prepare: func(_ *testNode, r *Request) { r.Works = false }},
		"a rollback":        {prepare: func(_ *testNode, r *Request) { r.Restores = true }},
		"after a stop":      {prepare: func(n *testNode, _ *Request) { n.pods = nil }},
		"the pod has ended": {prepare: func(n *testNode, _ *Request) { n.pods[0].Status.Phase = v1.PodFailed }},
		"the pod is unbound": {prepare: func(n *testNode, r *Request) {
			n.pods[0].Spec.NodeName = ""
			r.After = parse(t, strings.Replace(large, "1200m", "3", 1))
		}},
		"a rename": {want: "www: would not fit next to it", prepare: func(_ *testNode, r *Request) {
			r.After = parse(t, strings.ReplaceAll(large, "web", "www"))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := edit(t, large, strings.Replace(large, "app:1", "app:2", 1))
			r.Works = true
			n := servingNode(r.Before...)
			n.pods[0].Status = v1.PodStatus{ContainerStatuses: []v1.ContainerStatus{{State: tc.state, LastTerminationState: tc.last}}}
			if tc.prepare != nil {
				tc.prepare(n, &r)
			}
			n.wantHold(t, r, tc.want)
		})
	}
}
