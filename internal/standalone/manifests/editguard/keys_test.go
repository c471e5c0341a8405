package editguard

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/apikinds"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/rollout"
)

func TestRollbackRetainsKeysOfOthers(t *testing.T) {
	parser := apikinds.NewParser()
	parse := func(text string) []manifest.Document {
		result := parser.Parse("app.yaml", []byte(text))
		if len(result.Problems) > 0 {
			t.Fatal(result.Problems)
		}
		return result.Documents
	}
	back := rollout.Edit{
		Before: parse("{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {old: changed, needed: n1, unused: u}}"),
		After:  parse("{apiVersion: v1, kind: Secret, metadata: {name: s}, data: {old: YQ==}}"),
		Others: parse(`{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: i, env: [
			{name: A, valueFrom: {secretKeyRef: {name: s, key: old}}}, {name: B, valueFrom: {secretKeyRef: {name: s, key: needed}}}]}]}}`),
	}
	got := rollout.DataOf(retainingKeys(parser, back)[0].Object)
	want := rollout.Data{"old": []byte("a"), "needed": []byte("n1")}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
