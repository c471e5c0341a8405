package criconfig

import (
	"fmt"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestHugePageLimits(t *testing.T) {
	pages := func(amount string) v1.ResourceRequirements {
		return v1.ResourceRequirements{Limits: v1.ResourceList{"hugepages-2Mi": resource.MustParse(amount)}}
	}
	for name, test := range map[string]struct {
		own, sibling v1.ResourceRequirements
		pod          *v1.ResourceRequirements
		want         string
	}{
		"none in the pod":          {},
		"its own":                  {own: pages("4Mi"), sibling: pages("2Mi"), pod: new(pages("8Mi")), want: "2MB=4194304"},
		"only another container's": {sibling: pages("2Mi"), want: "2MB=0"},
		"the pod's":                {sibling: pages("2Mi"), pod: new(pages("8Mi")), want: "2MB=8388608"},
	} {
		t.Run(name, func(t *testing.T) {
			pod := &v1.Pod{Spec: v1.PodSpec{Resources: test.pod, Containers: []v1.Container{{Resources: test.own}, {Resources: test.sibling}}}}
			got := ""
			for _, limit := range hugepages(pod, &pod.Spec.Containers[0]) {
				got += fmt.Sprintf("%s=%d", limit.GetPageSize(), limit.GetLimit())
			}
			if got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}
