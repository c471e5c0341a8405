package criconfig

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

func TestLimitedSwap(t *testing.T) {
	memory := func(size string) v1.ResourceList {
		if size == "" {
			return nil
		}
		return v1.ResourceList{v1.ResourceMemory: resource.MustParse(size)}
	}
	for _, tt := range []struct {
		name, request, limit string
		edit                 func(*Node, *v1.Pod)
		want                 string
	}{
		{name: "a share", request: "1Gi", limit: "2Gi", want: "536870912"},
		{name: "no limit", request: "2Gi", want: "1073741824"},
		{name: "request equals limit", request: "1Gi", limit: "1Gi", want: "0"},
		{name: "best effort", want: "0"},
		{name: "more than the host has", request: "9Gi", want: "0"},
		{name: "critical", request: "1Gi", edit: func(_ *Node, p *v1.Pod) { p.Spec.Priority = new(int32(2_000_000_000)) }, want: "0"},
		{name: "static", request: "1Gi", want: "0", edit: func(_ *Node, p *v1.Pod) {
			p.Annotations = map[string]string{staticpod.SourceAnnotation: staticpod.SourceFile}
		}},
		{name: "unknown capacity", request: "1Gi", edit: func(n *Node, _ *v1.Pod) { n.MemoryCapacity = 0 }, want: "0"},
		{name: "single process OOM kills", request: "1Gi", edit: func(n *Node, _ *v1.Pod) { n.SingleProcessOOMKill = true }, want: "536870912"},
		{name: "NoSwap", request: "1Gi", edit: func(n *Node, _ *v1.Pod) { n.LimitedSwap = false }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			n := &Node{CgroupV2: true, LimitedSwap: true, MemoryCapacity: 8 << 30, SwapCapacity: 4 << 30}
			pod := &v1.Pod{Spec: v1.PodSpec{Containers: []v1.Container{{
				Resources: v1.ResourceRequirements{Requests: memory(tt.request), Limits: memory(tt.limit)},
			}}}}
			if tt.edit != nil {
				tt.edit(n, pod)
			}
			if got := n.Resources(pod, &pod.Spec.Containers[0]).GetUnified()[SwapMax]; got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestNoSwap(t *testing.T) {
	pod := &v1.Pod{Spec: v1.PodSpec{Containers: []v1.Container{{Name: "main"}}}}
	c := &pod.Spec.Containers[0]
	for noSwap, want := range map[bool]string{true: "0", false: ""} {
		n := &Node{CgroupV2: true, NoSwap: noSwap}
		config, err := n.Container(ContainerInput{Pod: pod, Container: c})
		if err != nil {
			t.Fatal(err)
		}
		if got := config.GetLinux().GetResources().GetUnified()[SwapMax]; got != want {
			t.Errorf("NoSwap %v: a new container's limit is %q, want %q", noSwap, got, want)
		}
		if got, ok := n.Resources(pod, c).GetUnified()[SwapMax]; ok {
			t.Errorf("NoSwap %v: a running container would be updated to the limit %q", noSwap, got)
		}
	}
}
