package rescale

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/klog/v2"
	deploymentutil "k8s.io/kubernetes/pkg/controller/deployment/util"
)

func TestStuck(t *testing.T) {
	const (
		rolling  = appsv1.RollingUpdateDeploymentStrategyType
		recreate = appsv1.RecreateDeploymentStrategyType
	)
	type replicaSet struct{ size, noted int32 }

	// Each Deployment has one replica.
	for _, tc := range []struct {
		name     string
		strategy appsv1.DeploymentStrategyType
		active   []replicaSet
		want     int
	}{
		{"no pods", recreate, nil, 0},
		{"settled", recreate, []replicaSet{{1, 1}}, 0},
		{"upstream scales the only one", recreate, []replicaSet{{2, 2}}, 0},
		{"the only one has its size already", recreate, []replicaSet{{1, 2}}, 1},
		{"the same with a rolling update", rolling, []replicaSet{{1, 2}}, 1},
		{"upstream scales a rolling update", rolling, []replicaSet{{1, 2}, {2, 2}}, 0},
		{"Recreate began during a rolling update", recreate, []replicaSet{{1, 2}, {1, 2}, {1, 1}}, 2},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := &appsv1.Deployment{Spec: appsv1.DeploymentSpec{Replicas: new(int32(1)), Strategy: appsv1.DeploymentStrategy{Type: tc.strategy}}}
			var active []*appsv1.ReplicaSet
			for _, given := range tc.active {
				rs := &appsv1.ReplicaSet{Spec: appsv1.ReplicaSetSpec{Replicas: &given.size}}
				deploymentutil.SetReplicasAnnotations(rs, given.noted, given.noted)
				active = append(active, rs)
			}
			if got := stuck(klog.Background(), d, active); len(got) != tc.want {
				t.Errorf("%d ReplicaSets are stuck, want %d", len(got), tc.want)
			}
		})
	}
}
