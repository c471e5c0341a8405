package manifestdir

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestUpgradeAppliesNoRejectedEdit(t *testing.T) {
	// These are state files of Holdfast 0.8.0, which does not record that it has rejected an edit in place.
	const (
		documents = `"documents":[{"file":"etcd.json","line":1,"written":{"apiVersion":"v1","kind":"Pod",` +
			`"metadata":{"name":"etcd","namespace":"default"},"spec":{"containers":[{"image":"old","name":"c"}]}}}]`
		inPlace = `{"version":1,` + documents + `}`
		moved   = `{"version":1,` + documents +
			`,"invalid":[{"file":"etcd.yaml","retains":[{"Group":"","Kind":"Pod","Namespace":"default","Name":"etcd"}]}]}`
	)
	pod := func(name, fields string) string {
		return `{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "` + name + `"}, "spec": {` + fields +
			`"containers": [{"name": "c", "image": "new"}]}}` + "\n"
	}
	const repeated = `"hostPID": false, "hostPID": true, `

	for name, test := range map[string]struct {
		state, file, content string
		applies              bool
	}{
		"a repeated key":       {state: inPlace, file: "etcd.json", content: pod("etcd", repeated)},
		"another node's name":  {state: inPlace, file: "etcd.json", content: pod("etcd", `"nodeName": "other", `)},
		"an empty pull secret": {state: inPlace, file: "etcd.json", content: pod("etcd", `"imagePullSecrets": [{"name": ""}], `)},
		"YAML in a .json file": {state: inPlace, file: "etcd.json", content: podWithImage("new")},
		"a renamed pod":        {state: inPlace, file: "etcd.json", content: pod("etcd2", repeated)},
		"a renamed file":       {state: moved, file: "etcd.yaml", content: pod("etcd", repeated)},

		"an edit that was always valid": {state: inPlace, file: "etcd.json", content: pod("etcd", `"nodeName": "node", `), applies: true},
		"a new node":                    {file: "etcd.json", content: pod("etcd", repeated), applies: true},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{
				Dir: t.TempDir(), StateFile: filepath.Join(t.TempDir(), "state.json"), Settle: time.Nanosecond, ClusterNode: "node",
				Parser: manifest.New().Lenient(), Log: slog.New(slog.DiscardHandler), Publish: func(context.Context, Set) {},
			}
			if test.state != "" {
				testkit.Must(t, os.WriteFile(cfg.StateFile, []byte(test.state), 0o600))
			}
			var d *Dir
			start := func() {
				d = New(cfg)
				testkit.Must(t, d.restore())
				t.Cleanup(d.watch.close)
			}
			write := func(content string) {
				testkit.Must(t, os.WriteFile(filepath.Join(cfg.Dir, test.file), []byte(content), 0o644))
			}
			expect := func(after, image string) {
				t.Helper()
				d.sync(t.Context())
				d.sync(t.Context()) // ends the settle time
				set := d.State().Set
				var images []string
				for _, doc := range set.Documents {
					images = append(images, doc.Object.(*v1.Pod).Spec.Containers[0].Image)
				}
				if !slices.Equal(images, []string{image}) {
					t.Fatalf("after %s: got the images %q, want %q", after, images, image)
				}
				warned := slices.ContainsFunc(set.Problems, func(p manifest.Problem) bool { return strings.Contains(string(p.Hint), "edit the file again") })
				if want := image == "old"; warned != want {
					t.Fatalf("after %s: got the problems %v, want a warning: %t", after, set.Problems, want)
				}
			}

			image := "old"
			if test.applies {
				image = "new"
			}
			write(test.content)
			start()
			expect("the upgrade", image)
			start()
			expect("a restart", image)
			write(test.content)
			expect("a write of the same content", image)
			write(test.content + "\n")
			expect("an edit", "new")
			write(strings.Replace(test.content, "new", "newer", 1))
			start()
			expect("an edit while the agent was stopped", "newer")
		})
	}
}
