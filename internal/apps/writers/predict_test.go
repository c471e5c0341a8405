package writers

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

func TestPredict(t *testing.T) {
	const autoscaler = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: db}, spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: db}}}"
	ownClaims := withSpec("volumeClaimTemplates: [{metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]")
	onAlias := []string{"claimName: data", "claimName: alias"}

	for name, tc := range map[string]struct {
		docs []string
		want string
	}{
		"one replica":                    {[]string{database("db")}, ""},
		"two replicas":                   {[]string{database("db", twice)}, "db DataInUse spec.replicas"},
		"an autoscaler":                  {[]string{database("db"), autoscaler}, "db DataInUse spec.replicas"},
		"replicas that share":            {[]string{database("db", twice, sharing)}, ""},
		"replicas on ReadWriteMany":      {[]string{database("db", twice), claim("data", "ReadWriteMany", "")}, "db RolloutSharesData spec.replicas"},
		"the same with sharing":          {[]string{database("db", twice, podsShare), claim("data", "ReadWriteMany", "")}, ""},
		"one replica on ReadWriteMany":   {[]string{database("db"), claim("data", "ReadWriteMany", "")}, ""},
		"replicas on NFS":                {[]string{database("db", twice, onNFS)}, "db RolloutSharesData spec.replicas"},
		"replicas with their own claims": {[]string{database("db", twice, asStatefulSet, ownClaims)}, ""},
		"a copy":                         {[]string{database("db"), database("copy", inVersion2)}, "copy DataInUse "},
		"a parked copy":                  {[]string{database("db"), database("copy", parked)}, ""},
		"a worker":                       {[]string{database("db"), database("copy", asWorker)}, ""},
		"two claims on one directory":    {[]string{database("db"), database("copy", onAlias), volumeOf("data"), volumeOf("alias")}, "copy DataInUse "},
		"a rolling update":               {[]string{database("db", rolling)}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			got := ""
			for _, w := range Predict(parse(t, tc.docs...)) {
				got += w.Object.Name + " " + string(w.Code) + " " + w.Field
			}
			if diff := cmp.Diff(got, tc.want); diff != "" {
				t.Errorf("(-got +want):\n%s", diff)
			}
		})
	}
}

func TestConflicts(t *testing.T) {
	var file types.NamespacedName
	other := types.NamespacedName{Namespace: "default", Name: "other"}
	shared := types.NamespacedName{Namespace: "default", Name: "shared"}
	for name, tc := range map[string]struct {
		releases [2]types.NamespacedName
		want     int
	}{
		"two files":           {[2]types.NamespacedName{file, file}, 2},
		"a file and a chart":  {[2]types.NamespacedName{file, shop}, 2},
		"two charts":          {[2]types.NamespacedName{shop, other}, 2},
		"one chart":           {[2]types.NamespacedName{shop, shop}, 0},
		"a chart that shares": {[2]types.NamespacedName{file, shared}, 0},
	} {
		declared := &Declarations{
			Workloads: map[workload.Key]Declaration{},
			Releases:  map[types.NamespacedName]map[string]string{shared: {poddata.SharingAnnotation: "true"}},
		}
		for i, d := range parse(t, database("api", twice), database("worker")) {
			declared.Workloads[podSetOf(d.Object).key] = Declaration{Document: d, Release: tc.releases[i]}
		}
		if got := Conflicts(declared, nil, nil); len(got) != tc.want {
			t.Errorf("%s: got %v, want %d conflicts", name, got, tc.want)
		}
	}
}

func TestPredictIsLinear(t *testing.T) {
	allocations := func(workloads int) float64 {
		var texts []string
		for i := range workloads {
			name := fmt.Sprint("db", i)
			texts = append(texts, database(name, []string{"claimName: data", "claimName: " + name}))
		}
		docs := parse(t, texts...)
		return testing.AllocsPerRun(1, func() { Predict(docs) })
	}
	if few, many := allocations(20), allocations(200); many > 12*few {
		t.Errorf("got %v allocations for 200 workloads, and %v for 20", many, few)
	}
}
