package coverage

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestWarningsOfAnnotations(t *testing.T) {
	const deployment, host = "Deployment web/d", "Host"
	for name, test := range map[string]struct {
		counted, ignored string
		hostPaths, want  []string
	}{
		"an ignored request":           {counted: "/a", ignored: "/a=live", want: []string{deployment}},
		"the owner's request":          {counted: "/a=consistent", ignored: "/a=live"},
		"the owner's setting":          {hostPaths: []string{"/a"}, ignored: "/a=live"},
		"the owner's exclusion":        {counted: "/a=exclude", ignored: "/a=live", want: []string{deployment}},
		"an ignored exclusion":         {counted: "/a", ignored: "/a=exclude", want: []string{deployment}},
		"the same exclusion":           {counted: "/a=exclude", ignored: "/a=exclude"},
		"an invalid mode that yields":  {counted: "/a=tyop", hostPaths: []string{"/a"}, want: []string{host}},
		"an invalid mode that is used": {counted: "/a=tyop"},
	} {
		usage := HostUsage{Volumes: pod(test.counted)}
		for _, v := range pod(test.ignored) {
			usage.Ignored = append(usage.Ignored,
				IgnoredVolume{v, health.Pod("web", "d-1")}, IgnoredVolume{v, health.Object{Kind: "Deployment", Namespace: "web", Name: "d"}})
		}
		var got []string
		for _, w := range usage.Warnings(nodeconfig.Backups{HostPaths: test.hostPaths}) {
			got = append(got, w.Object.String())
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got warnings for %q, want %q", name, got, test.want)
		}
	}
}

// The excluded paths of a template can grow with the square of its size.
func TestExclusionsOfARejectedTemplateAreNotExpanded(t *testing.T) {
	var template corev1.PodTemplateSpec
	template.Annotations = map[string]string{wellknown.BackupVolumePrefix + "outer": "live", wellknown.BackupVolumePrefix + "inner": "exclude"}
	for name, path := range map[string]string{"outer": "/srv/a", "inner": "/srv/a/b"} {
		source := corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}
		template.Spec.Volumes = append(template.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
	policy, err := podsecurity.New("baseline", nil)
	testkit.Must(t, err)

	var usage HostUsage
	usage.Add(policy, health.Object{Kind: "Deployment", Namespace: "web", Name: "d"}, &template)
	if len(usage.Ignored) != 2 || usage.Ignored[0].Excluded+usage.Ignored[1].Excluded != "" {
		t.Errorf("got the ignored volumes %+v, want two without excluded paths", usage.Ignored)
	}
}
