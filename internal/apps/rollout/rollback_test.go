package rollout

import (
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func TestScalingUpPutsDataAtRisk(t *testing.T) {
	writer := web("web:1", "volumeMounts: [{name: v, mountPath: /v}]", "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]")
	for name, tc := range map[string]struct {
		doc, replicas, state string
		want                 bool
	}{
		"a new pod has started": {writer, "2", "ready", true},
		"it does not fit":       {writer, "2", "too-large", false},
		"it has no volume":      {web("web:1", "", ""), "2", "ready", false},
		"no pod is added":       {writer, "1", "ready", false},
	} {
		t.Run(name, func(t *testing.T) {
			scaled := strings.Replace(tc.doc, "spec: {", "spec: {replicas: "+tc.replicas+", ", 1)
			edit := Edit{Before: parse(t, tc.doc), After: parse(t, scaled)}
			trial := begin(edit, Start{}, snapshotOf(1, podIn("ready", "old", epoch), epoch))
			trial.observe(snapshotOf(2, podIn(tc.state, "new", epoch), epoch), true)
			if got := trial.Obstacle(IfSafe, true); (got != "") != tc.want {
				t.Errorf("got the obstacle %q, want one: %v", got, tc.want)
			}
		})
	}
}

func TestReplacementIsWatched(t *testing.T) {
	edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:2", "", ""))}
	stuck := phase{"no-command", time.Hour, ""}
	for name, s := range map[string]*snapshot{"not yet created": {now: epoch}, "created": stuck.snapshot(epoch)} {
		trial := begin(edit, Start{Replaced: []manifest.Key{edit.After[0].Key}}, s)
		if got := runTrial(trial, []phase{stuck}); !strings.HasPrefix(got, "failed") {
			t.Errorf("%s: got %q, want a failure", name, got)
		}
	}
}

func TestExposure(t *testing.T) {
	policy := func(name, selector string) string {
		return "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: " + name + "}, spec: {podSelector: {" + selector + "}}}"
	}
	app := web("web:1", "", "")
	other := podIn("ready", "db", epoch)
	other.Labels = map[string]string{"app": "db"}
	pods := []*v1.Pod{podIn("ready", "web", epoch), other}
	for name, tc := range map[string]struct {
		added string
		good  []string
		want  bool
	}{
		"only the file's pods": {policy("new", "matchLabels: {app: web}"), []string{app}, false},
		"the whole namespace":  {policy("new", ""), []string{app}, true},
		"a renamed policy":     {policy("new", ""), []string{app, policy("old", "")}, false},
	} {
		t.Run(name, func(t *testing.T) {
			back := Edit{Before: parse(t, app, tc.added), After: parse(t, tc.good...)}
			if got := exposure(back, back.After, pods); (got != "") != tc.want {
				t.Errorf("got the obstacle %q, want one: %v", got, tc.want)
			}
		})
	}
}
