package criconfig

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestOOMScoreWithPodLevelRequest(t *testing.T) {
	requests := func(memory string) v1.ResourceRequirements {
		return v1.ResourceRequirements{Requests: v1.ResourceList{v1.ResourceMemory: resource.MustParse(memory)}}
	}
	node := &Node{MemoryCapacity: 1000e6}
	for name, test := range map[string]struct {
		initContainers []v1.Container
		want           int64 // of a container that requests 100M of its pod's 500M
	}{
		"alone":                  {nil, 500},
		"an init container":      {[]v1.Container{{Name: "init"}}, 700},
		"a large init container": {[]v1.Container{{Name: "init", Resources: requests("300M")}}, 800},
		"a sidecar":              {[]v1.Container{{Name: "side", Resources: requests("100M"), RestartPolicy: new(v1.ContainerRestartPolicyAlways)}}, 750},
	} {
		pod := &v1.Pod{Spec: v1.PodSpec{
			Resources: new(requests("500M")), InitContainers: test.initContainers, Containers: []v1.Container{{Name: "main", Resources: requests("100M")}},
		}}
		if got := node.oomScore(pod, &pod.Spec.Containers[0]); got != test.want {
			t.Errorf("%s: got %d, want %d", name, got, test.want)
		}
	}
}
