package workload

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestOf(t *testing.T) {
	for _, test := range []struct{ kind, owner, hash, want string }{
		{"", "", "", "Pod ns/p"},
		{"Node", "edge", "", "Pod ns/p"},
		{"ReplicaSet", "web-5d4f", "5d4f", "Deployment ns/web"},
		{"ReplicaSet", "web-5d4f", "", "ReplicaSet ns/web-5d4f"},
		{"Job", "db-dump-29971234", "", "CronJob ns/db-dump"},
		{"Job", "migrate-2", "", "Job ns/migrate-2"},
		{"Cluster", "db.v2", "", "Cluster ns/db.v2"},
		{"Cluster", `a, run "b c", d`, "", "Pod ns/p"},
		{`run "b c"`, "db", "", "Pod ns/p"},
		{"Cluster", "..", "", "Pod ns/p"},
	} {
		pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{
			Namespace: "ns", Name: "p", Labels: map[string]string{"pod-template-hash": test.hash},
			OwnerReferences: []metav1.OwnerReference{{Kind: test.kind, Name: test.owner, Controller: new(test.kind != "")}},
		}}
		if got := Of(pod).String(); got != test.want {
			t.Errorf("got %s, want %s", got, test.want)
		}
	}
}
