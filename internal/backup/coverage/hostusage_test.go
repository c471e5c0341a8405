package coverage

import (
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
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
		for _, w := range usage.Warnings(test.hostPaths) {
			got = append(got, w.Object.String())
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got warnings for %q, want %q", name, got, test.want)
		}
	}
}
