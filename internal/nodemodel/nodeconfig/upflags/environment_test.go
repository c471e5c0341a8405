package upflags

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func TestManifestDirFromEnvironment(t *testing.T) {
	mounted := t.TempDir()
	const missing = "/no/such/directory"
	for name, test := range map[string]struct{ variable, setting, last, want string }{
		"mounted":           {variable: mounted, want: mounted},
		"never mounted":     {variable: missing},
		"no longer mounted": {variable: missing, last: missing, want: missing},
		"overridden":        {variable: mounted, setting: "/srv", want: "/srv"},
	} {
		t.Setenv(manifestDirVariable, test.variable)
		cfg := nodeconfig.Config{ManifestDir: test.setting}
		applyEnvironment(&cfg, nodeconfig.Config{ManifestDir: test.last})
		if cfg.ManifestDir != test.want {
			t.Errorf("%s: got %q, want %q", name, cfg.ManifestDir, test.want)
		}
	}
}
