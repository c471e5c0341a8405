package criconfig

import (
	"testing"

	v1 "k8s.io/api/core/v1"
)

// Runtimes reject a group without a user, for sandboxes and containers alike.
func TestRunAsGroupAlone(t *testing.T) {
	pod := &v1.Pod{Spec: v1.PodSpec{SecurityContext: &v1.PodSecurityContext{RunAsGroup: new(int64(1234))}, Containers: []v1.Container{{}}}}
	sandbox, err := sandboxSecurity(pod)
	if err != nil || sandbox.GetRunAsGroup() != nil {
		t.Errorf("sandbox: got %v, %v; want no group", sandbox, err)
	}
	for name, tt := range map[string]struct {
		image ImageUser
		uid   int64 // -1 for none
	}{
		"no user":      {ImageUser{}, 0},
		"numeric user": {ImageUser{UID: new(int64(7))}, 7},
		"named user":   {ImageUser{Name: "www"}, -1},
	} {
		got, err := new(Node).securityContext(pod, &pod.Spec.Containers[0], tt.image)
		if err != nil {
			t.Fatal(err)
		}
		uid := int64(-1)
		if got.GetRunAsUser() != nil {
			uid = got.GetRunAsUser().GetValue()
		}
		if uid != tt.uid || got.GetRunAsUsername() != tt.image.Name || got.GetRunAsGroup().GetValue() != 1234 {
			t.Errorf("%s: runs as %d (%q) with group %v", name, uid, got.GetRunAsUsername(), got.GetRunAsGroup())
		}
	}
}

func TestUnknownSeccompTypeIsNotUnconfined(t *testing.T) {
	pod := &v1.Pod{Spec: v1.PodSpec{SecurityContext: &v1.PodSecurityContext{SeccompProfile: &v1.SeccompProfile{Type: "OCI"}}}}
	if got, err := new(Node).securityContext(pod, &v1.Container{}, ImageUser{}); err == nil {
		t.Errorf("got the profile %v, want an error", got.GetSeccomp())
	}
}
