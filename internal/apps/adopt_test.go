package apps

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// 0.4.0 counted a kustomization as one file, whatever directories it gathered.
func TestLegacyOfASplitFile(t *testing.T) {
	documents := func(words string) []manifest.Document { return inputOf(t, words).applications[0].Documents }
	failed := revision.Revision{Documents: documents("all=Deployment/site@v2 all=Deployment/db@v1 all=Deployment/blog@v1")}
	past := inheritance{applied: documents("all=Deployment/web@v1 all=Deployment/db@v1 all=Deployment/blog@v1")}
	if err := json.Unmarshal(fmt.Appendf(nil, `{"all.yaml": {"digest": %q, "trial": {"rolledBack": true}}}`, failed.Digest()), &past.edits); err != nil {
		t.Fatal(err)
	}

	for version, rolledBack := range map[string]bool{"v2": true, "v3": false} {
		c := &Controller{}
		follow(c, inputOf(t, "shop/k=Deployment/site@"+version+" shop/k=Deployment/db@v1 blog/k=Deployment/blog@v1"))
		l := past.filesOf(c.apps["shop"], c.input)
		if !slices.EqualFunc(l.applied.Documents, past.applied[:2], manifest.Document.Equal) {
			t.Errorf("%s: got the applied documents %v, want web and db", version, l.applied.Documents)
		}
		if got := l.rollback != nil; got != rolledBack {
			t.Errorf("%s: rolled back: got %v, want %v", version, got, rolledBack)
		}
	}
}
