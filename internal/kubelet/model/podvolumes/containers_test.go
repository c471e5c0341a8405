package podvolumes

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestUsed(t *testing.T) {
	for name, tc := range map[string]struct {
		spec string
		want bool
	}{
		"no container":        {"containers: [{volumeMounts: [{name: other}]}]", false},
		"mount":               {"containers: [{}, {volumeMounts: [{name: v}]}]", true},
		"device":              {"containers: [{volumeDevices: [{name: v}]}]", true},
		"init container":      {"initContainers: [{volumeMounts: [{name: v}]}]", true},
		"ephemeral container": {"ephemeralContainers: [{volumeMounts: [{name: v}]}]", true},
		"file of variables":   {"containers: [{env: [{name: A}, {valueFrom: {fileKeyRef: {volumeName: v}}}]}]", true},
	} {
		t.Run(name, func(t *testing.T) {
			var p v1.Pod
			if err := yaml.UnmarshalStrict([]byte("{volumes: [{name: v, secret: {secretName: s}}], "+tc.spec+"}"), &p.Spec); err != nil {
				t.Fatal(err)
			}
			if got := IsUsed(&p, "v"); got != tc.want {
				t.Errorf("IsUsed = %t, want %t", got, tc.want)
			}
			if got := Uses(&p); (len(got) == 1) != tc.want {
				t.Errorf("Uses = %v, want the Secret: %t", got, tc.want)
			}
			if got := Refs(&p); len(got) != 1 {
				t.Errorf("Refs = %v, want the Secret", got)
			}
		})
	}
}
