package editguard

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// webUsing returns app.yaml with a Deployment that reads a ConfigMap.
func webUsing(t *testing.T, configMap string) []manifest.Document {
	t.Helper()
	return parse(t, fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {a: b}},
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i, envFrom: [{configMapRef: {name: %s}}]}]}}}}`, configMap))
}

// TestRetainNeeded removes the ConfigMap "old" from its file, while the file of its user is edited.
func TestRetainNeeded(t *testing.T) {
	before := webUsing(t, "old")
	after := webUsing(t, "new")
	oldConfig := documents(t, "ConfigMap/old@1")
	oldConfig[0].File = "config.yaml"

	for name, tc := range map[string]struct {
		desired, active []manifest.Document
		record          *record
		wantRetained    bool
	}{
		"the edit is held":        {after, before, &record{Pending: &pendingEdit{}}, true},
		"the edit is on trial":    {after, after, &record{Trial: &rollout.Trial{}, good: before}, true},
		"the edit is rolled back": {after, before, &record{Trial: &rollout.Trial{RolledBack: true}, good: before}, true},
		"the edit has succeeded":  {after, after, &record{}, false},
		"the edit has no rename":  {before, before, &record{Pending: &pendingEdit{}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := &Controller{
				active:      map[manifest.Key]manifest.Document{tc.active[0].Key: tc.active[0]},
				records:     map[string]*record{"app.yaml": tc.record},
				lastApplied: slices.Concat(before, oldConfig),
			}
			want := "Deployment/web@"
			if tc.wantRetained {
				want = "ConfigMap/old@1 " + want
			}
			chosen := c.newRound(&desiredState{docs: tc.desired}, 0).choose()
			if diff := cmp.Diff(want, describe(chosen)); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestHeldEditRetainsKeys(t *testing.T) {
	reader := parse(t, user)[0]
	reader.File = "user.yaml"
	after := secret(t, "stringData: {new: a, needed: b}")[0]
	rec := &record{Pending: &pendingEdit{}}
	c := &Controller{
		cfg:         Config{Parser: apikinds.NewParser()},
		active:      map[manifest.Key]manifest.Document{reader.Key: reader, after.Key: after},
		records:     map[string]*record{reader.File: rec},
		lastApplied: secret(t, "stringData: {old: a, needed: a, unused: a}"),
	}
	check := func(want rollout.Data) {
		t.Helper()
		c.lastApplied = c.newRound(&desiredState{docs: []manifest.Document{after}}, 0).choose()
		got, _ := rollout.Find(c.lastApplied, after.Key)
		if diff := cmp.Diff(want, rollout.DataOf(got.Object)); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}

	for range 2 {
		check(rollout.Data{"old": []byte("a"), "new": []byte("a"), "needed": []byte("b")})
	}
	rec.dropPending()
	check(rollout.Data{"new": []byte("a"), "needed": []byte("b")})
}
