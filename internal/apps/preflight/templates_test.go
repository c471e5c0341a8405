package preflight

import (
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func TestRemedyForManyReplicasIsBounded(t *testing.T) {
	set := func(replicas, size string) string {
		templates := "replicas: " + replicas + ", volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: " + size + "}}}}], "
		return strings.NewReplacer("Deployment", "StatefulSet", "selector:", templates+"selector:").Replace(web("web:1", "", ""))
	}
	r := edit(t, set("1", "1Gi"), set("1", "2Gi"))
	r.Rendered = sets.New(r.After[0].Key)
	scaled := edit(t, set("1000", "1Gi"), set("1", "2Gi")).Before

	var got string
	for _, p := range servingNode(scaled...).check(t, r).Problems() {
		got += string(p.Hint)
	}
	if strings.Count(got, "patch pvc") != maxPatchedReplicas || !strings.Contains(got, "all further replicas") {
		t.Errorf("got %.3000q, want %d commands and a step for the rest", got, maxPatchedReplicas)
	}
}

func TestChartGrowsTheClaimsOfAStatefulSet(t *testing.T) {
	set := func(size string) string {
		templates := "replicas: 2, volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: " + size + "}}}}], "
		return strings.NewReplacer("Deployment", "StatefulSet", "selector:", templates+"selector:").Replace(web("web:1", "", ""))
	}
	const remedy = `to grow the claims while the pods keep running, run ` +
		`"holdfast kubectl patch pvc data-web-0 -n default -p 'spec: {resources: {requests: {storage: 2Gi}}}'", ` +
		`"holdfast kubectl patch pvc data-web-1 -n default -p 'spec: {resources: {requests: {storage: 2Gi}}}'", ` +
		`"holdfast kubectl delete statefulset web -n default --cascade=orphan"; or undo the edit`

	for name, tc := range map[string]struct {
		isFile, hasHook, isDeleted bool
		want                       string
	}{
		"a chart":           {want: remedy},
		"after the remedy":  {isDeleted: true},
		"a hook may delete": {hasHook: true},
		"a file":            {isFile: true},
	} {
		r := edit(t, set("1Gi"), set("2Gi"))
		r.Opaque = tc.hasHook
		if !tc.isFile {
			r.Rendered = sets.New(r.After[0].Key)
		}
		n := servingNode(r.Before...)
		if tc.isDeleted {
			n.objects = nil
		}

		found, got := n.check(t, r), ""
		for _, p := range found.Problems() {
			got += string(p.Hint)
		}
		// The node must not create the deleted StatefulSet again as it was.
		if got != tc.want || len(found.Immutable()) != len(found.Problems()) {
			t.Errorf("%s: got %q for %v, want %q", name, got, found.Immutable(), tc.want)
		}
	}
}

func TestRenamedClaimTemplateHasOneRemedy(t *testing.T) {
	loss := manifest.Problem{Message: "the new claim is empty"}
	rejection := func(group, kind string) applier.Rejection {
		key := manifest.Key{Group: group, Kind: kind, Namespace: "default", Name: "db"}
		return applier.Rejection{Key: key, Problems: []manifest.Problem{{Message: kind + " is immutable"}}, Immutable: true}
	}
	messages := func(f Findings) (all []string) {
		for _, p := range f.Problems() {
			all = append(all, p.Message)
		}
		return all
	}

	found := Findings{immutable: []applier.Rejection{rejection("apps", "StatefulSet"), rejection("", "Service")}}
	if got, want := messages(found), []string{"StatefulSet is immutable", "Service is immutable"}; !slices.Equal(got, want) {
		t.Errorf("without a loss: got %q, want %q", got, want)
	}
	found.Data.Problems = []manifest.Problem{loss}
	if got, want := messages(found), []string{loss.Message, "Service is immutable"}; !slices.Equal(got, want) {
		t.Errorf("with a loss: got %q, want %q", got, want)
	}
}
