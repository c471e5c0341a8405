package rollout

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// metaOf returns the metadata of an object whose UID is its name. controller is a UID, or "".
func metaOf(namespace, name string, controller types.UID) metav1.ObjectMeta {
	meta := metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(name)}
	if controller != "" {
		meta.OwnerReferences = []metav1.OwnerReference{{UID: controller, Controller: new(true)}}
	}
	return meta
}

func TestReferencesStayInTheirNamespace(t *testing.T) {
	key := func(kind, name string) manifest.Key { return manifest.Key{Kind: kind, Namespace: "shop", Name: name} }
	outdated := batchv1.JobSpec{Template: v1.PodTemplateSpec{Spec: v1.PodSpec{Hostname: "earlier"}}}

	for namespace, want := range map[string]bool{"shop": true, "guest": false} {
		t.Run(namespace, func(t *testing.T) {
			cluster := &Cluster{Client: fake.NewClientset(
				&appsv1.Deployment{ObjectMeta: metaOf("shop", "web", "")},
				&appsv1.ReplicaSet{ObjectMeta: metaOf("shop", "web-1", "web")},
				&v1.Pod{ObjectMeta: metaOf(namespace, "web-1-a", "web-1")},

				&appsv1.Deployment{ObjectMeta: metaOf("shop", "api", "")},
				&appsv1.ReplicaSet{ObjectMeta: metaOf(namespace, "api-1", "api")},
				&v1.Pod{ObjectMeta: metaOf(namespace, "api-1-a", "api-1")},

				&appsv1.StatefulSet{ObjectMeta: metaOf("shop", "db", "")},
				&v1.Pod{ObjectMeta: metaOf(namespace, "db-0", "db")},

				&batchv1.CronJob{ObjectMeta: metaOf("shop", "nightly", "")},
				&batchv1.Job{ObjectMeta: metaOf(namespace, "nightly-1", "nightly"), Spec: outdated},
				&v1.Pod{ObjectMeta: metaOf(namespace, "nightly-1-a", "nightly-1")},

				&batchv1.Job{ObjectMeta: metaOf("shop", "migrate", "")},
				&v1.Event{
					ObjectMeta: metaOf(namespace, "rejection", ""), InvolvedObject: v1.ObjectReference{Namespace: "shop", UID: "migrate"},
					Type: v1.EventTypeWarning, Reason: "FailedCreate", Message: "forbidden", EventTime: metav1.NowMicro(),
				},
			)}
			s, err := cluster.Snapshot(t.Context())
			testkit.Must(t, err)

			for _, owner := range []manifest.Key{key(kindDeployment, "web"), key(kindDeployment, "api"), key(kindStatefulSet, "db"), key(kindCronJob, "nightly")} {
				if got := len(s.PodsOf(owner)) > 0; got != want {
					t.Errorf("%s has a pod: got %t, want %t", owner, got, want)
				}
			}
			if got := !s.IsWorking(key(kindJob, "migrate")); got != want {
				t.Errorf("the Event shows that the Job is stuck: got %t, want %t", got, want)
			}
			sweeper := Sweeper{Cluster: cluster, Log: slog.New(slog.DiscardHandler)}
			if got, err := sweeper.Sweep(t.Context(), s, map[manifest.Key]bool{key(kindCronJob, "nightly"): false}); got != want || err != nil {
				t.Errorf("a Job of an earlier revision remains: got %t and the error %v, want %t", got, err, want)
			}
		})
	}
}

func TestOperatorStorage(t *testing.T) {
	const served = `{"resources": [{"name": "databases", "kind": "Database", "namespaced": true},
		{"name": "fleets/status", "kind": "Fleet"}, {"name": "fleets", "kind": "Fleet"}, {"name": "unreadables", "kind": "Unreadable"}]}`

	for name, tc := range map[string]struct {
		kind, namespace    string // of the document
		claimNamespace, by string // by is the UID in the claim's reference
		want               bool
	}{
		"in its namespace":                    {"Database", "shop", "shop", "real", true},
		"in the default namespace":            {"Database", "", "default", "real", true},
		"in another namespace":                {"Database", "shop", "guest", "real", false},
		"outside the default namespace":       {"Database", "", "guest", "real", false},
		"of a cluster-scoped owner":           {"Fleet", "", "guest", "real", true},
		"of one whose namespace is ignored":   {"Fleet", "shop", "guest", "real", true},
		"with only the name of such an owner": {"Fleet", "", "guest", "guessed", false},
		"of one that cannot be read":          {"Unreadable", "", "guest", "real", true},
	} {
		t.Run(name, func(t *testing.T) {
			responses := map[string]string{
				"/apis/example.com/v1":           served,
				"/apis/example.com/v1/fleets/db": `{"metadata": {"uid": "real"}}`,
				"/api/v1/persistentvolumeclaims": fmt.Sprintf(`{"items": [{"metadata": {"name": "data", "namespace": %q,
					"ownerReferences": [{"apiVersion": "example.com/v1", "kind": %q, "name": "db", "uid": %q}]}}]}`, tc.claimNamespace, tc.kind, tc.by),
			}
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
				w.Header().Set("Content-Type", "application/json")
				if responses[req.URL.Path] == "" {
					w.WriteHeader(http.StatusInternalServerError)
				}
				fmt.Fprint(w, responses[req.URL.Path])
			}))
			defer server.Close()

			cluster := &Cluster{Client: kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL})}
			docs := parse(t, fmt.Sprintf("{apiVersion: example.com/v1, kind: %s, metadata: {name: db, namespace: %q}}", tc.kind, tc.namespace))
			got, err := cluster.operatorStorage(t.Context(), docs)
			testkit.Must(t, err)
			if (got != "") != tc.want {
				t.Errorf("got the data %q, want some: %t", got, tc.want)
			}
		})
	}
}
