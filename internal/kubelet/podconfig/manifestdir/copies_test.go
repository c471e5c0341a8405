package manifestdir

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Each step lists the files of one pod as FILE=IMAGE. The kubelet restarts between the steps.
func TestCopiesOfAManifest(t *testing.T) {
	for name, test := range map[string]struct {
		policy OtherNames
		steps  []string
		want   string
	}{
		"the last, as upstream": {ReadOtherNames, []string{"etcd-old.yaml=old etcd.yaml=new"}, "etcd.yaml=new"},
		"a dated copy":          {ReadOtherNames, []string{"etcd.manifest=new etcd.manifest.20240101=old"}, "etcd.manifest=new"},
		"no new file takes over": {
			ReadOtherNames, []string{"etcd.yaml=new", "etcd.yaml=new etcd=old etcd.bk=old etcd.yml=old e.yaml=old z.yaml=old"}, "etcd.yaml=new",
		},
		"moved away and back":  {ReadOtherNames, []string{"a.yaml=new", "z.yaml=old", "z.yaml=old", "a.yaml=new z.yaml=old"}, "a.yaml=new"},
		"and then it stays":    {ReadOtherNames, []string{"a.yaml=new", "z.yaml=old", "a.yaml=new z.yaml=old", "a.yaml=new z.yaml=older"}, "a.yaml=new"},
		"after two copies":     {ReadOtherNames, []string{"a.yaml=new", "y.yaml=older", "z.yaml=old", "a.yaml=new z.yaml=old"}, "a.yaml=new"},
		"back and then edited": {ReadOtherNames, []string{"a.yaml=old", "z.yaml=old", "a.yaml=old z.yaml=old", "a.yaml=new z.yaml=old"}, "a.yaml=new"},
		"a new copy under the former name": {
			ReadOtherNames, []string{"z.yaml=old", "a.yaml=old", "a.yaml=old z.yaml=old", "a.yaml=new z.yaml=old", "a.yaml=new z.yaml=old"}, "a.yaml=new",
		},
		"an upgraded node":      {ReportOtherNames, []string{"z.yaml=new", "a.yaml=old", "a.yaml=old z.yaml=new"}, "z.yaml=new"},
		"not a standalone node": {IgnoreOtherNames, []string{"a.yaml=new", "z.yaml=old", "a.yaml=new z.yaml=old"}, "z.yaml=old"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{
				OtherNames: test.policy, TrackMoves: test.policy != IgnoreOtherNames, StateFile: filepath.Join(t.TempDir(), "state.json"),
				Parser: manifest.New(), Log: slog.New(slog.DiscardHandler), Publish: func(context.Context, Set) {},
			}
			var set Set
			for _, step := range test.steps {
				cfg.Dir = t.TempDir()
				for word := range strings.FieldsSeq(step) {
					file, image, _ := strings.Cut(word, "=")
					text := strings.Replace(podNamed("etcd"), "image: i", "image: "+image, 1)
					testkit.Must(t, os.WriteFile(filepath.Join(cfg.Dir, file), []byte(text), 0o644))
				}
				d := New(cfg)
				testkit.Must(t, d.restore())
				d.sync(t.Context())
				d.watch.close()
				set = d.State().Set
				if len(set.Documents) != 1 || len(set.Problems) != strings.Count(step, " ") {
					t.Fatalf("%s: got %q, want one pod, and a problem for each other file", step, lines(set))
				}
			}

			active := set.Documents[0]
			pod, _ := active.Object.(*v1.Pod)
			if got := active.File + "=" + pod.Spec.Containers[0].Image; got != test.want {
				t.Errorf("got %s, want %s", got, test.want)
			}
		})
	}
}
