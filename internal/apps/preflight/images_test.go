package preflight

import (
	"context"
	"testing"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

func TestCheckUsers(t *testing.T) {
	const nonRoot, held = "securityContext: {runAsNonRoot: true}", "db: container c has runAsNonRoot"
	root := &runtimeapi.Image{}
	for name, tc := range map[string]struct {
		pod   string
		image *runtimeapi.Image
		admit func(*v1.Pod)
		want  string
	}{
		"root":              {pod: nonRoot, image: root, want: held},
		"a name":            {pod: nonRoot, image: &runtimeapi.Image{Username: "postgres"}, want: held},
		"a number":          {pod: nonRoot, image: &runtimeapi.Image{Uid: &runtimeapi.Int64Value{Value: 999}}},
		"runAsUser":         {pod: "securityContext: {runAsNonRoot: true, runAsUser: 1}", image: root},
		"root is allowed":   {image: root},
		"an unknown image":  {pod: nonRoot},
		"a webhook's user":  {pod: nonRoot, image: root, admit: func(pod *v1.Pod) { pod.Spec.SecurityContext.RunAsUser = new(int64(1)) }},
		"a webhook's image": {pod: nonRoot, image: root, admit: func(pod *v1.Pod) { pod.Spec.Containers[0].Image = "mirror/db:1" }},
	} {
		t.Run(name, func(t *testing.T) {
			r := edit(t, recreated("db", "500m", ""), recreated("db", "600m", tc.pod))
			n := servingNode(r.Before...)
			n.DryRunPod = func(_ context.Context, _ string, pod *v1.Pod) (*v1.Pod, error) {
				if tc.admit != nil {
					tc.admit(pod)
				}
				return pod, nil
			}
			// The tag names a root image until it is pulled.
			n.agent.image = root
			r.Pull = func(context.Context, Findings) error {
				n.agent.image = tc.image
				return nil
			}
			n.wantHold(t, r, tc.want)
		})
	}
}
