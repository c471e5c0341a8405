package podsync

import (
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestFinishedContainerWhoseRecordIsRemoved(t *testing.T) {
	for _, tt := range []struct {
		name        string
		policy      v1.RestartPolicy
		exit        int32
		lostSandbox bool
		want        string
	}{
		{name: "Never", policy: v1.RestartPolicyNever, want: "main"},
		{name: "Never, failed", policy: v1.RestartPolicyNever, exit: 1, want: "main"},
		{name: "OnFailure", policy: v1.RestartPolicyOnFailure, want: "main"},
		{name: "OnFailure, new sandbox", policy: v1.RestartPolicyOnFailure, lostSandbox: true, want: "main"},
		{name: "OnFailure, failed", policy: v1.RestartPolicyOnFailure, exit: 1, want: "main once"},
		{name: "Always", policy: v1.RestartPolicyAlways, want: "main once"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorld(t, nil)
			w.pod.Spec.RestartPolicy = tt.policy
			w.pod.Spec.Containers = append(w.pod.Spec.Containers, v1.Container{Name: "once", Image: image})
			w.mustSync()
			err := w.runtime.RemoveContainer(t.Context(), w.newest("once").ID)
			if err == nil && tt.lostSandbox {
				err = w.runtime.RemoveSandbox(t.Context(), w.inspect().Sandboxes[0].GetId())
			}
			if err != nil {
				t.Fatal(err)
			}
			w.containers = []v1.ContainerStatus{{Name: "once", State: v1.ContainerState{Terminated: &v1.ContainerStateTerminated{ExitCode: tt.exit}}}}
			w.mustSync()
			w.wantRunning(tt.want)
		})
	}
}
