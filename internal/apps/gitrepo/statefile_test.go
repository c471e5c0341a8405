package gitrepo

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
)

func TestStoredRevisionWithUnusualNames(t *testing.T) {
	const text = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {v: '<&> größe'}}\n"
	for _, name := range []string{"caf\xe9.yaml", "größe.yaml", `a "b":<c>.yaml`} {
		checkout := Checkout{Dir: t.TempDir(), Paths: []string{"."}}
		if err := os.WriteFile(filepath.Join(checkout.Dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		parser := manifest.New()
		set, err := checkout.Read(manifestdir.ReadConfig{Parser: parser})
		if err != nil || len(set.Documents) != 1 {
			t.Fatalf("%q: got %+v and the error %v, want one document", name, set, err)
		}

		path := filepath.Join(t.TempDir(), "state.json")
		if err := save(path, &revision{documents: set.Documents}); err != nil {
			t.Fatal(err)
		}
		stored, err := load(path, parser)
		if err != nil || !slices.EqualFunc(stored.documents, set.Documents, manifest.Document.Equal) {
			t.Errorf("%q: got %+v and the error %v, want the saved documents", name, stored, err)
		}
	}
}
