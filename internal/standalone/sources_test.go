package standalone

import (
	"os"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

// An empty manifest directory would remove the applied pods, so one that has
// gone missing is not recreated.
func TestManifestDirIsCreatedOnce(t *testing.T) {
	for name, test := range map[string]struct {
		documents string
		created   bool
	}{
		"nothing was applied": {"", true},
		"a document was applied": {
			`{"file":"a.yaml","line":1,"written":{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"word","namespace":"default"}}}`, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			in := &instance.Instance{Root: t.TempDir()}
			if err := os.Mkdir(in.Path("state"), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(in.ManifestState(), []byte(`{"version":1,"documents":[`+test.documents+`]}`), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := createManifestDir(in.ManifestDir(), in); err != nil {
				t.Fatal(err)
			}
			if _, err := os.Stat(in.ManifestDir()); (err == nil) != test.created {
				t.Errorf("created: %v, want %v", err == nil, test.created)
			}
		})
	}
}
