package manifestdir

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func podWithImage(image string) string {
	return strings.Replace(podNamed("etcd"), "image: i", "image: "+image, 1)
}

// stateOf080 is a state file of Holdfast 0.8.0 in which a dated copy has taken over.
const stateOf080 = `{"version": 1, "formerFiles": {"Pod default/etcd": "etcd.yml"}, "documents": [{"file": "etcd.yaml.20270102", "line": 1, "written":
{"apiVersion":"v1","kind":"Pod","metadata":{"name":"etcd","namespace":"default"},"spec":{"containers":[{"image":"old","name":"c"}]}}}]}`

func TestCopiesOfAManifest(t *testing.T) {
	const restart, stop = "restart", "stop"
	for name, test := range map[string]struct {
		policy       OtherNames
		isStandalone bool
		state        string
		steps        []string // each lists the files of one pod as FILE=IMAGE, restarts the agent, or stops it until the next files are written
		want         string   // empty if the pod is removed
	}{
		"the last, as upstream": {policy: ReadOtherNames, steps: []string{"etcd-old.yaml=old etcd.yaml=new"}, want: "etcd.yaml=new"},
		"the extension first":   {policy: ReadOtherNames, steps: []string{"etcd.manifest=new etcd.manifest.x=old"}, want: "etcd.manifest=new"},
		"no new copy takes over": {
			policy: ReadOtherNames, want: "etcd.yaml=new",
			steps: []string{"etcd.yaml=new", "etcd.yaml=new etcd=old etcd.bk=old etcd.yml=old etcd_old.yaml=old e.yaml=old z.yaml=old"},
		},
		"moved away from a dated copy": {policy: ReadOtherNames, steps: []string{"etcd.yaml=old etcd.yaml.20270102=old", "etcd.yaml.20270102=old"}},
		"renamed, moved away and back": {
			policy: ReadOtherNames, want: "etcd.yaml=new",
			steps: []string{"etcd.yml=old", "etcd.yaml=old etcd.yaml.1=old", "etcd.yaml.1=old", restart, "etcd.yaml=new etcd.yaml.1=old"},
		},
		"another copy runs meanwhile": {policy: ReadOtherNames, steps: []string{"etcd.yaml=new", "etcd_old.yaml=old"}, want: "etcd_old.yaml=old"},
		"and yields to its original": {
			policy: ReadOtherNames, want: "etcd.yaml=new",
			steps: []string{"etcd.yaml=new", "etcd.bk=older", "old-etcd.yaml=old", restart, "etcd.yaml=new old-etcd.yaml=old"},
		},
		"back, and then edited": {
			policy: ReadOtherNames, want: "etcd.yaml=new",
			steps: []string{"etcd2.yaml=old", "etcd.yaml=old etcd2.yaml=old", restart, "etcd.yaml=new etcd2.yaml=old"},
		},
		"back while the agent is stopped": {
			policy: ReadOtherNames, want: "etcd.yaml=new",
			steps: []string{"etcd.yaml=new etcd2.yaml=old", "etcd2.yaml=old", stop, "etcd.yaml=new etcd2.yaml=old"},
		},
		"only manifests are read": {policy: IgnoreOtherNames, steps: []string{"etcd-old.yaml=old", "etcd-old.yaml=old etcd.yaml=new"}, want: "etcd.yaml=new"},
		"not a cluster's node":    {isStandalone: true, steps: []string{"etcd-old.yaml=old", "etcd-old.yaml=old etcd.yaml=new"}, want: "etcd-old.yaml=old"},

		"an upgrade with only the copy": {
			policy: ReadOtherNames, state: stateOf080, steps: []string{"etcd.yaml.20270102=old", restart}, want: "etcd.yaml.20270102=old",
		},
		"an upgrade with an equal original": {
			policy: ReadOtherNames, state: stateOf080, steps: []string{"etcd.yaml=old etcd.yaml.20270102=old"}, want: "etcd.yaml=old",
		},
		"an upgrade with an ignored edit": {
			policy: ReadOtherNames, state: stateOf080, steps: []string{"etcd.yaml=new etcd.yaml.20270102=old", restart}, want: "etcd.yaml.20270102=old",
		},
		"an edit after that upgrade": {
			policy: ReadOtherNames, state: stateOf080, want: "etcd.yaml=newer",
			steps: []string{"etcd.yaml=new etcd.yaml.20270102=old", "etcd.yaml=newer etcd.yaml.20270102=old"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{
				Dir: t.TempDir(), StateFile: filepath.Join(t.TempDir(), "state.json"), Settle: time.Nanosecond,
				OtherNames: test.policy, PreferOriginals: !test.isStandalone,
				Parser: manifest.New(), Log: slog.New(slog.DiscardHandler), Publish: func(context.Context, Set) {},
			}
			if test.state != "" {
				testkit.Must(t, os.WriteFile(cfg.StateFile, []byte(test.state), 0o600))
			}
			var d *Dir
			var files []string
			for _, step := range test.steps {
				if step == stop {
					d = nil
					continue
				}
				if d == nil || step == restart {
					d = New(cfg)
					testkit.Must(t, d.restore())
					t.Cleanup(d.watch.close)
				}
				if step != restart {
					files = strings.Fields(step)
					replaceFiles(t, cfg.Dir, files)
				}
				d.sync(t.Context())
				d.sync(t.Context()) // ends the settle time, and shows that the choice is stable
			}

			set := d.State().Set
			got := ""
			for _, doc := range set.Documents {
				got += doc.File + "=" + doc.Object.(*v1.Pod).Spec.Containers[0].Image
			}
			if got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
			if len(set.Problems) < len(files)-len(set.Documents) {
				t.Errorf("got %q, want a problem for each file that does not apply", lines(set))
			}
		})
	}
}

// replaceFiles leaves exactly these files, given as FILE=IMAGE, in a directory.
func replaceFiles(t *testing.T, dir string, files []string) {
	t.Helper()
	old, err := os.ReadDir(dir)
	testkit.Must(t, err)
	for _, e := range old {
		testkit.Must(t, os.Remove(filepath.Join(dir, e.Name())))
	}
	for _, word := range files {
		file, image, _ := strings.Cut(word, "=")
		testkit.Must(t, os.WriteFile(filepath.Join(dir, file), []byte(podWithImage(image)), 0o644))
	}
}
