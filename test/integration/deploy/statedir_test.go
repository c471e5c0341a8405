//go:build full

package deploy

import (
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// The kubelet finds the provisioner's records only through this variable.
func TestProvisionerKnowsItsStateDirOnTheHost(t *testing.T) {
	testenv.Need(t, "helm", "kubectl")
	s := systems[0]
	for _, line := range []string{kustomize + s.base, s.defaults(), s.everything()} {
		objects, _ := decode(t, render(t, line))
		var pod v1.PodSpec
		for _, object := range objects {
			if set, ok := object.(*appsv1.DaemonSet); ok {
				pod = set.Spec.Template.Spec
			}
		}
		i := slices.IndexFunc(pod.Volumes, func(v v1.Volume) bool { return v.Name == "provisioner-state" })
		if i < 0 {
			t.Fatalf("%s: no DaemonSet has the volume provisioner-state", line)
		}
		want := v1.EnvVar{Name: "HOLDFAST_HOST_STATE_DIR", Value: pod.Volumes[i].HostPath.Path}
		if got := pod.Containers[0].Env; !slices.Contains(got, want) {
			t.Errorf("%s: got the variables %v, want %v among them", line, got, want)
		}
	}
}
