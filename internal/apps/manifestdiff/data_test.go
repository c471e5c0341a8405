package manifestdiff

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func TestEffectsOnData(t *testing.T) {
	const (
		set = `{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {replicas: 2, selector: {matchLabels: {a: b}},
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}},
  volumeClaimTemplates: [{metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]}}`
		volume = `{apiVersion: v1, kind: PersistentVolume, metadata: {name: v}, spec: {persistentVolumeReclaimPolicy: Retain,
  capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], local: {path: /d},
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]}}}}`
		exempt = `{apiVersion: v1, kind: ConfigMap, metadata: {name: c, annotations: {holdfast.dev/prune: "false"}}}`
		chart  = `{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: shop}, spec: {chart: "oci://r.example/shop", targetNamespace: one}}`
	)
	parser := apikinds.NewParser()
	for name, test := range map[string]struct {
		before, old, new string // without old, the document is removed
		effect           string
		erases           bool
	}{
		"fewer replicas":        {set, "replicas: 2", "replicas: 1", "the data of the removed replicas is erased", true},
		"more replicas":         {set, "replicas: 2", "replicas: 3", "", false},
		"a later first ordinal": {set, "replicas: 2", "replicas: 2, ordinals: {start: 1}", "the data of the removed replicas is erased", true},
		"a larger template":     {set, "1Gi", "5Gi", "the claims of template v are expanded to 5Gi", false},
		"a removed StatefulSet": {set, "", "", "its claims are retained", false},
		"the reclaim policy":    {volume, "Retain", "Delete", "its data is erased when its claim is deleted", true},
		"an emptyDir":           {pod("p", "", "  volumes: [{name: tmp, emptyDir: {}}]\n"), "one", "two", "temporary volumes is erased: tmp", true},
		"another claim":         {pod("p", "", "  volumes: [{name: v, persistentVolumeClaim: {claimName: old}}]\n"), "old", "new", "claim old is no longer mounted", false},
		"an edited chart":       {chart, "r.example", "s.example", "release one/shop is upgraded", false},
		"a moved chart":         {chart, "one", "two", "release two/shop starts with new, empty claims", false},
		"a removed chart":       {chart, "", "", "release one/shop is uninstalled; its claims are retained", false},
		"an exempt object":      {exempt, "", "", "it is retained", false},
	} {
		t.Run(name, func(t *testing.T) {
			var after []manifest.Document
			if test.old != "" {
				after = parser.Parse("a.yaml", []byte(strings.Replace(test.before, test.old, test.new, 1))).Documents
			}
			got := Compare(parser.Parse("a.yaml", []byte(test.before)).Documents, after, nil, "edge-1")
			if len(got) != 1 || !strings.Contains(got[0].Effect, test.effect) || got[0].ErasesData != test.erases {
				t.Errorf("got %+v, want the effect %q and erasesData %v", got, test.effect, test.erases)
			}
		})
	}
}
