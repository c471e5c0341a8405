package lineage

import (
	"context"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/metadata/fake"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
)

type object = metav1.PartialObjectMetadata

func newObject(kind, name string, owner *object) *object {
	obj := &object{
		TypeMeta:   metav1.TypeMeta{APIVersion: "apps/v1", Kind: kind},
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name)},
	}
	if owner != nil {
		obj.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(owner, owner.GroupVersionKind())}
	}
	return obj
}

func TestReplaces(t *testing.T) {
	remove := func(deployment, _ *object) { deployment.Name = "unrelated" }
	deleteWith := func(finalizer string) func(_, _ *object) {
		return func(deployment, _ *object) {
			deployment.DeletionTimestamp = new(metav1.Now())
			deployment.Finalizers = []string{finalizer}
		}
	}
	for name, tc := range map[string]struct {
		successor   string
		change      func(deployment, replicaSet *object)
		pruned      []string
		terminating bool
		want        bool
	}{
		"rolling update":       {successor: "old"},
		"created again":        {successor: "old", change: func(d, _ *object) { d.UID = "next" }, want: true},
		"neighbour":            {successor: "new"},
		"restarting neighbour": {successor: "new", terminating: true},
		"about to be pruned":   {successor: "new", pruned: []string{"old"}, want: true},
		"both await pruning":   {successor: "new", pruned: []string{"old", "new"}},
		"being deleted":        {successor: "new", change: deleteWith(metav1.FinalizerDeleteDependents), want: true},
		"held by a finalizer":  {successor: "new", change: deleteWith("example.com/hold")},
		"deleted":              {successor: "new", change: remove, want: true},
		"deleted and stopping": {successor: "new", change: remove, terminating: true, want: true},
		"orphaned":             {successor: "new", change: func(d, set *object) { remove(d, set); set.OwnerReferences = nil }},
		"renamed in a chart": {
			successor: "new", want: true,
			change: func(d, _ *object) { d.Annotations = map[string]string{"meta.helm.sh/release-name": "shop"} },
		},
	} {
		t.Run(name, func(t *testing.T) {
			deployment := newObject("Deployment", "old", nil)
			set := newObject("ReplicaSet", "old-1", deployment)
			pod := &v1.Pod{ObjectMeta: newObject("Pod", "old-1-a", set).ObjectMeta}
			if tc.change != nil {
				tc.change(deployment, set)
			}
			scheme := fake.NewTestScheme()
			if err := metav1.AddMetaToScheme(scheme); err != nil {
				t.Fatal(err)
			}
			r := Resolver{
				Metadata:  fake.NewSimpleMetadataClient(scheme, deployment, set, newObject("Deployment", "new", nil)),
				WillPrune: func(key manifest.Key, _ *object) (bool, error) { return slices.Contains(tc.pruned, key.Name), nil },
				HelmReplaces: func(_ context.Context, release types.NamespacedName, added, removed manifest.Key) (bool, error) {
					return release.Name == "shop" && added.Name == "new" && removed.Name == "old", nil
				},
			}

			key := func(name string) workload.Key { return workload.Key{Kind: "Deployment", Namespace: "ns", Name: name} }
			old := succession.Writer{Workload: key("old"), Pod: pod, Terminating: tc.terminating}
			if got, err := r.Replaces(t.Context(), succession.Writer{Workload: key(tc.successor)}, old); err != nil || got != tc.want {
				t.Errorf("got %t, %v, want %t", got, err, tc.want)
			}
		})
	}
}
