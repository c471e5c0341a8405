package manifestdiff

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
)

func TestNoteAdopted(t *testing.T) {
	parsed := apikinds.NewParser().Parse("a.yaml", []byte(`---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: notes}, spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}},
  spec: {containers: [{name: c, image: i, envFrom: [{secretRef: {name: used}}]}], volumes: [{name: v, emptyDir: {}}]}}}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: db, namespace: shop}, spec: {chart: "oci://a.test/db"}}
---
{apiVersion: v1, kind: Secret, metadata: {name: used}}
---
{apiVersion: v1, kind: Secret, metadata: {name: unused}}
`))
	if len(parsed.Problems) > 0 {
		t.Fatal(parsed.Problems)
	}
	docs := parsed.Documents
	changes := Compare(docs, nil, nil, "node")
	NoteAdopted(changes, docs, sets.New(docs[0].Key, docs[1].Key, docs[2].Key))

	got := map[string]string{}
	for _, c := range changes {
		got[c.Object] = c.Effect
		if c.StopsPods || c.ErasesData {
			t.Errorf("got %+v, want no effect on pods or data", c)
		}
	}
	want := map[string]string{
		"Deployment default/notes": `it stays as it is and keeps running, because it existed before its file; "holdfast kubectl delete deployment notes -n default" deletes it`,
		"Namespace shop":           `it stays as it is, because it existed before its file; "holdfast kubectl delete namespace shop" deletes it with all its objects, and may erase their data`,
		"HelmChart shop/db":        `release shop/db stays as it is, because it existed before its file; "holdfast helm uninstall db -n shop" removes it, and erases the data of its claims`,
		"Secret default/used":      "it is kept while Deployment default/notes uses it",
		"Secret default/unused":    "",
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
}
