package standalone

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func TestClaimsLogPaths(t *testing.T) {
	for name, test := range map[string]struct {
		root    string
		setting *bool
		want    bool
	}{
		"the default root":             {root: instance.DefaultRoot, want: true},
		"another root":                 {root: "/srv/node"},
		"the default root, turned off": {root: instance.DefaultRoot, setting: new(false)},
		"another root, turned on":      {root: "/srv/node", setting: new(true), want: true},
	} {
		e := &environment{cfg: nodeconfig.Config{StandardPaths: test.setting}, in: &instance.Instance{Root: test.root}}
		if got := e.claimsLogPaths(); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
