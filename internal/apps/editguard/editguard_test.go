package editguard

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// documents returns the documents of app.yaml for words of the form KIND/NAME@VERSION.
func documents(t *testing.T, words string) []manifest.Document {
	t.Helper()
	const pod = "template: {metadata: {labels: {a: b}}, spec: {restartPolicy: %s, containers: [{name: c, image: i}]}}"
	const deletesClaims = "persistentVolumeClaimRetentionPolicy: {whenScaled: Delete, whenDeleted: Delete}, " +
		"volumeClaimTemplates: [{metadata: {name: d}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]"
	bodies := map[string]string{
		"ConfigMap":             "apiVersion: v1",
		"PersistentVolumeClaim": "apiVersion: v1, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}",
		"Deployment":            "apiVersion: apps/v1, spec: {selector: {matchLabels: {a: b}}, " + fmt.Sprintf(pod, "Always") + "}",
		"StatefulSet":           "apiVersion: apps/v1, spec: {selector: {matchLabels: {a: b}}, " + fmt.Sprintf(pod, "Always") + ", " + deletesClaims + "}",
		"Namespace":             "apiVersion: v1",
		"ResourceQuota":         "apiVersion: v1",
		"LimitRange":            "apiVersion: v1",
		"NetworkPolicy":         "apiVersion: networking.k8s.io/v1, spec: {podSelector: {}}",
		"Job":                   "apiVersion: batch/v1, spec: {" + fmt.Sprintf(pod, "Never") + "}",
	}
	var text strings.Builder
	for word := range strings.FieldsSeq(words) {
		kind, rest, _ := strings.Cut(word, "/")
		name, version, _ := strings.Cut(rest, "@")
		fmt.Fprintf(&text, "---\n{kind: %s, metadata: {name: %s, labels: {version: %q}}, %s}\n", kind, name, version, bodies[kind])
	}
	result := apikinds.NewParser().Parse("app.yaml", []byte(text.String()))
	if len(result.Problems) > 0 {
		t.Fatal(result.Problems)
	}
	return result.Documents
}

// describe is the inverse of documents, in alphabetical order.
func describe(docs []manifest.Document) string {
	var words []string
	for _, d := range docs {
		words = append(words, d.Key.Kind+"/"+d.Key.Name+"@"+d.Meta().GetLabels()["version"])
	}
	slices.Sort(words)
	return strings.Join(words, " ")
}

func TestRestore(t *testing.T) {
	for name, tc := range map[string]struct{ good, failed, want string }{
		"changes are undone":         {"ConfigMap/a@1 Deployment/a@1", "ConfigMap/a@2 Deployment/a@2", "ConfigMap/a@1 Deployment/a@1"},
		"a removed object returns":   {"ConfigMap/a@1 Deployment/a@1", "Deployment/a@2", "ConfigMap/a@1 Deployment/a@1"},
		"an added object stays":      {"Deployment/a@1", "ConfigMap/a@2 Deployment/a@2", "ConfigMap/a@2 Deployment/a@1"},
		"a rename is undone":         {"Deployment/a@1", "Deployment/b@2", "Deployment/a@1"},
		"a claim does not shrink":    {"PersistentVolumeClaim/a@1", "PersistentVolumeClaim/a@2", "PersistentVolumeClaim/a@2"},
		"both claims of a rename":    {"PersistentVolumeClaim/a@1", "PersistentVolumeClaim/b@2", "PersistentVolumeClaim/a@1 PersistentVolumeClaim/b@2"},
		"a change of kind is undone": {"StatefulSet/a@1", "Deployment/a@2", "StatefulSet/a@1"},
		"an owner of claims stays":   {"StatefulSet/a@1", "StatefulSet/b@2", "StatefulSet/a@1 StatefulSet/b@2"},
		"so does a namespace":        {"Namespace/a@1", "Namespace/b@2", "Namespace/a@1 Namespace/b@2"},
		"restrictions are removed":   {"Deployment/a@1", "Deployment/a@2 LimitRange/a@2 NetworkPolicy/a@2 ResourceQuota/a@2", "Deployment/a@1"},
		"unless no pod returns":      {"ConfigMap/a@1", "ConfigMap/a@2 NetworkPolicy/a@2", "ConfigMap/a@1 NetworkPolicy/a@2"},
		"no Job runs again":          {"Job/a@1", "Job/b@2", "Job/b@2"},
	} {
		t.Run(name, func(t *testing.T) {
			if diff := cmp.Diff(tc.want, describe(restore(documents(t, tc.good), documents(t, tc.failed)))); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestRestoreRetainsClaims(t *testing.T) {
	for failed, want := range map[string]string{"StatefulSet/a@2": "Retain", "StatefulSet/a@1": "Delete"} {
		d := restore(documents(t, "StatefulSet/a@1"), documents(t, failed))[0]
		saved, err := apikinds.NewParser().Restore(d.File, d.Line, d.Written)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range []manifest.Document{d, saved} {
			if got := retentionOf(d.Object.(*appsv1.StatefulSet)).WhenScaled; string(got) != want {
				t.Errorf("whenScaled after %s: got %s, want %s", failed, got, want)
			}
		}
	}
}

func TestRetryPartners(t *testing.T) {
	const good, failed = "Deployment/a@1", "Deployment/a@2"
	for name, tc := range map[string]struct {
		version  string
		partners []string // of the other file
		want     bool
	}{
		"a correction":        {"Deployment/a@3", []string{"app.yaml"}, true},
		"no edit":             {failed, []string{"app.yaml"}, false},
		"the edit is undone":  {good, []string{"app.yaml"}, false},
		"a separate rollback": {"Deployment/a@3", nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			rolledBack := &rollout.Trial{RolledBack: true}
			config := documents(t, "ConfigMap/a@2")
			other := &record{Trial: rolledBack, Digest: digestOf(config), Partners: tc.partners}
			c := &Controller{records: map[string]*record{
				"app.yaml":    {Trial: rolledBack, Digest: digestOf(documents(t, failed)), Partners: []string{"config.yaml"}, good: documents(t, good)},
				"config.yaml": other,
			}}
			r := &round{Controller: c, files: map[string][]manifest.Document{"app.yaml": documents(t, tc.version), "config.yaml": config}}
			r.retryPartners()
			if got := other.Digest != digestOf(config); got != tc.want {
				t.Errorf("retried: got %v, want %v", got, tc.want)
			}
		})
	}
}

// TestBeforeTheChecks follows a file through versions none of which passes its checks.
func TestBeforeTheChecks(t *testing.T) {
	for name, tc := range map[string]struct {
		versions []string
		want     string // what the applier gets
	}{
		"a new file":                {[]string{"ConfigMap/a@1 Deployment/a@1"}, "ConfigMap/a@1 Deployment/a@1"},
		"only an addition":          {[]string{"Deployment/a@1", "Deployment/a@1 Deployment/b@2"}, "Deployment/a@1 Deployment/b@2"},
		"a change waits":            {[]string{"ConfigMap/a@1 Deployment/a@1", "ConfigMap/a@2 Deployment/a@2"}, "ConfigMap/a@1 Deployment/a@1"},
		"a removal waits":           {[]string{"ConfigMap/a@1 Deployment/a@1", "Deployment/a@1"}, "ConfigMap/a@1 Deployment/a@1"},
		"a new object does not":     {[]string{"Deployment/a@1", "ConfigMap/a@2 Deployment/a@2"}, "ConfigMap/a@2 Deployment/a@1"},
		"nor do its changes":        {[]string{"Deployment/a@1", "ConfigMap/a@2 Deployment/a@2", "ConfigMap/a@3 Deployment/a@2"}, "ConfigMap/a@3 Deployment/a@1"},
		"nor does its removal":      {[]string{"Deployment/a@1", "ConfigMap/a@2 Deployment/a@2", "Deployment/a@2"}, "Deployment/a@1"},
		"a renamed workload waits":  {[]string{"Deployment/a@1", "Deployment/b@2"}, "Deployment/a@1"},
		"renamed configuration":     {[]string{"ConfigMap/a@1", "ConfigMap/b@2"}, "ConfigMap/a@1 ConfigMap/b@2"},
		"the whole file is removed": {[]string{"Deployment/a@1", "Deployment/a@2", ""}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c := &Controller{active: map[manifest.Key]manifest.Document{}, records: map[string]*record{}}
			var r *round
			for _, version := range tc.versions {
				desired := &desiredState{}
				if version != "" {
					desired.docs = documents(t, version)
				}
				r = c.newRound(desired, 0)
				r.followFiles()
				for file := range r.files {
					r.admit(file)
				}
			}
			if diff := cmp.Diff(tc.want, describe(r.choose())); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestStateFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "edits.json")
	good := documents(t, "ConfigMap/a@1 Deployment/a@1")
	saved := &record{Trial: &rollout.Trial{Started: true, RolledBack: true}, Digest: "failed", good: good}
	if err := (&stateFile{path: path}).save(map[string]*record{"app.yaml": saved}); err != nil {
		t.Fatal(err)
	}

	next := stateFile{path: path}
	records, err := next.load(apikinds.NewParser())
	if err != nil {
		t.Fatal(err)
	}
	got := records["app.yaml"]
	if !got.isRolledBack() || !got.Trial.Started || got.Digest != "failed" || digestOf(got.good) != digestOf(good) {
		t.Errorf("got %+v, want %+v", got, saved)
	}
	if err := next.save(nil); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path); err == nil {
		t.Error("the file remains without a record")
	}
}

// Another digest for the same content would replace pods at an upgrade of Holdfast.
func TestDigestOfConfig(t *testing.T) {
	object := manifest.Key{Kind: "Secret", Namespace: "default", Name: "login"}
	digest := func(key, password string) string {
		content := map[manifest.Key]rollout.Data{object: {"user": []byte("ann"), "password": []byte(password)}}
		return digestOfConfig([]byte(key), []manifest.Key{object}, content)
	}
	const want = "4c862904fc31c46f"
	if got := digest("key", "secret"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if digest("key", "another") == want || digest("another", "secret") == want {
		t.Error("the digest does not depend on both the content and the key")
	}
}
