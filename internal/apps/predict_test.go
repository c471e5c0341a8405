package apps

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

func TestPredictionKnowsGoodFiles(t *testing.T) {
	c := running(t, "web=Deployment/web@v1")
	follow(c, inputOf(t, "web=Deployment/web@v2"), "web")
	c.apps["web"].Accept()

	for version, want := range map[string]bool{"v1": true, "v3": false} {
		source := inputOf(t, "web=Deployment/web@"+version).applications[0]
		if got := wasGood(source, c.apps["web"].Record); got != want {
			t.Errorf("%s: restores good files: got %t, want %t", version, got, want)
		}
	}
}

func TestPredictionOfANewServiceOnATakenPort(t *testing.T) {
	cluster := &rollout.Cluster{
		Client: fake.NewClientset(&v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default"}}),
		PortConflicts: func(_ context.Context, requests []hostport.Request) ([]hostport.Conflict, error) {
			return []hostport.Conflict{{Request: requests[0], Holder: health.Object{Kind: "Service", Namespace: "default", Name: "shop"}}}, nil
		},
	}
	desired := inputOf(t, "cache=Service/cache@8081").applications[0].Documents
	got, err := Predict(t.Context(), preflight.Config{Instance: &instance.Instance{}, Cluster: cluster}, nil, nil, desired, nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(got) != 1 || len(got[0].Problems) > 0 || !strings.Contains(got[0].Warnings[0].Message, "Service default/shop") {
		t.Errorf("got %+v, want only a warning that names the holder", got)
	}
}

// Each file at the top of a repository's path is an application of its own.
func TestPredictionGroupsByRoots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t, "web")
		applied := []manifest.Document{n.workload("db"), n.workload("web", "image: db", "image: web")}
		desired := []manifest.Document{n.workload("db", "/films, type", "/flims, type"), applied[1]}
		for i := range desired {
			desired[i].File = "git:apps/" + desired[i].File
		}
		got, err := Predict(t.Context(), n.checks.Config, nil, applied, desired, nil, "git:apps")
		if err != nil || len(got) != 1 || len(got[0].Problems) == 0 || slices.Contains(got[0].Blocked, applied[1].Key) {
			t.Errorf("got %+v, %v, want only db held", got, err)
		}
	})
}
