package apps

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// database returns a Deployment with data in a file of its name, after replacements in its text.
func database(t *testing.T, name string, replacements ...string) []manifest.Document {
	t.Helper()
	text := fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s}, spec: {replicas: 1, selector: {matchLabels: {a: b}}, template: {
  metadata: {labels: {a: b}}, spec: {volumes: [{name: v, hostPath: {path: /srv/db}}],
  containers: [{name: c, image: "db:1", ports: [{containerPort: 1, hostPort: 80}], volumeMounts: [{name: v, mountPath: /data}]}]}}}}`, name)
	result := apikinds.NewParser().Parse(name+".yaml", []byte(strings.NewReplacer(replacements...).Replace(text)))
	if len(result.Problems) > 0 {
		t.Fatal(result.Problems)
	}
	return result.Documents
}

func TestReviewInherited(t *testing.T) {
	store := &revision.Store{Path: t.TempDir() + "/applications.json"}
	c := &Controller{store: store}
	files := map[string][]manifest.Document{"db": database(t, "db")}
	scan := func(applied ...string) {
		var set manifestdir.Set
		for _, docs := range files {
			set.Documents = append(set.Documents, docs...)
		}
		follow(c, newInput(set, true), applied...)
	}
	wantInherited := func(when, want string) {
		t.Helper()
		testkit.Must(t, c.reviewInherited(t.Context()))
		var got []string
		for _, a := range c.sorted() {
			if c.isInherited(a.desired.Digest()) {
				got = append(got, a.name)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got the inherited edits of %q, want %q", when, got, want)
		}
	}

	scan("db")
	files["db"] = database(t, "db", "/data", "/date")
	files["copy"] = database(t, "copy")
	files["web"] = database(t, "web", "hostPath: {path: /srv/db}", "emptyDir: {}")
	scan()
	wantInherited("after the upgrade", "copy db")

	saved, err := store.Encode(nil)
	testkit.Must(t, err)
	store = &revision.Store{}
	_, err = store.Decode(saved, nil)
	testkit.Must(t, err)
	c.store = store
	files["later"] = database(t, "later")
	scan()
	wantInherited("after a restart", "copy db")

	for _, path := range []string{"/data", "/date"} {
		files["db"] = database(t, "db", "/data", path)
		scan()
		wantInherited("after an edit to "+path, "copy")
	}
}
