package applier

import (
	"testing"

	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func TestRegainsSeveralFields(t *testing.T) {
	const settings = "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: default}, data: {a: one, b: two}}"
	d := manifest.New().Parse("app.yaml", []byte(settings)).Documents[0]
	lost := fieldpath.NewSet(fieldpath.MakePathOrDie("data", "a"), fieldpath.MakePathOrDie("data", "b"))
	if !regains(d.Key, d, lost, false) {
		t.Error("got false, want true")
	}
}
