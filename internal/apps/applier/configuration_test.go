package applier

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestRevisionAnnotationIsLeftToTheController(t *testing.T) {
	const revision = "deployment.kubernetes.io/revision"
	for kind, wantApplied := range map[string]bool{"Deployment": false, "ReplicaSet": true} {
		written := `{"apiVersion": "apps/v1", "kind": "` + kind + `", "metadata": {"name": "web", "annotations": {"` + revision + `": "1", "team": "a"}}}`
		key := manifest.Key{Group: "apps", Kind: kind, Namespace: "default", Name: "web"}
		obj, err := configuration(key, manifest.Document{Key: key, Written: []byte(written)}, LabelValue)
		testkit.Must(t, err)

		got := obj.GetAnnotations()
		if _, isApplied := got[revision]; isApplied != wantApplied || got["team"] != "a" {
			t.Errorf("%s: got the annotations %v", kind, got)
		}
	}
}
