package editguard

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func parse(t *testing.T, text string) []manifest.Document {
	t.Helper()
	result := apikinds.NewParser().Parse("app.yaml", []byte(text))
	if len(result.Problems) > 0 {
		t.Fatal(result.Problems)
	}
	return result.Documents
}

// user is a pod that needs the keys "old" and "needed" of a Secret.
const user = `{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: i, env: [
  {name: A, valueFrom: {secretKeyRef: {name: s, key: old}}}, {name: B, valueFrom: {secretKeyRef: {name: s, key: needed}}}]}]}}`

func secret(t *testing.T, content string) []manifest.Document {
	t.Helper()
	return parse(t, "{apiVersion: v1, kind: Secret, metadata: {name: s}, "+content+"}")
}

func TestRollbackRetainsKeysOfOthers(t *testing.T) {
	back := rollout.Edit{
		Before: secret(t, "stringData: {old: changed, needed: n1, unused: u}"),
		After:  secret(t, "data: {old: YQ==}"),
		Others: parse(t, user),
	}
	got := rollout.DataOf(retainingKeys(apikinds.NewParser(), back)[0].Object)
	want := rollout.Data{"old": []byte("a"), "needed": []byte("n1")}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestAwaitedAdditions(t *testing.T) {
	for after, want := range map[string]int{"old: a, needed: b": 1, "old: a, unused: b": 0, "old: changed, needed: b": 0, "needed: b": 0} {
		edit := rollout.Edit{Before: secret(t, "stringData: {old: a}"), After: secret(t, "stringData: {"+after+"}"), Others: parse(t, user)}
		if got := awaitedAdditions(edit); len(got) != want {
			t.Errorf("%s: got %v, want %d", after, got, want)
		}
	}
}
