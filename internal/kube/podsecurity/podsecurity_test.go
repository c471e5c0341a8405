package podsecurity

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/pod-security-admission/api"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestAdmitsHostPath(t *testing.T) {
	hostPath := corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv"}}
	template := &corev1.PodTemplateSpec{Spec: corev1.PodSpec{Volumes: []corev1.Volume{{Name: "v", VolumeSource: hostPath}}}}
	for name, test := range map[string]struct {
		defaultLevel, namespace string
		labels                  map[string]string
		want                    bool
	}{
		"no level":                   {namespace: "web", want: true},
		"a default level":            {defaultLevel: "baseline", namespace: "web"},
		"a label":                    {namespace: "web", labels: map[string]string{api.EnforceLevelLabel: "restricted"}},
		"a label that only warns":    {namespace: "web", labels: map[string]string{api.WarnLevelLabel: "restricted"}, want: true},
		"an invalid label":           {namespace: "web", labels: map[string]string{api.EnforceLevelLabel: "tyop"}},
		"an old version":             {defaultLevel: "baseline", namespace: "web", labels: map[string]string{api.EnforceVersionLabel: "v1.0"}},
		"a label below the default":  {defaultLevel: "restricted", namespace: "web", labels: map[string]string{api.EnforceLevelLabel: "privileged"}, want: true},
		"the exemption":              {defaultLevel: "restricted", namespace: "kube-system", labels: map[string]string{api.EnforceLevelLabel: "baseline"}, want: true},
		"no exemption without level": {namespace: "kube-system", labels: map[string]string{api.EnforceLevelLabel: "baseline"}},
	} {
		p, err := New(test.defaultLevel, []*corev1.Namespace{{ObjectMeta: metav1.ObjectMeta{Name: test.namespace, Labels: test.labels}}})
		testkit.Must(t, err)
		if got := p.Admits(test.namespace, template); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
		if got := p.IsRestrictive(); got == test.want {
			t.Errorf("%s: IsRestrictive is %t", name, got)
		}
	}
}
