package staticgate

import (
	"context"
	"fmt"
	"log/slog"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/imagegate"
	"github.com/holdfast-dev/holdfast/test/harness/apptest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestEditsOfAStaticPod(t *testing.T) {
	const oldVolume, newVolume = "hostPath: {path: DIR/old}", "hostPath: {path: DIR/new}"
	for name, tc := range map[string]struct {
		script, volume, annotations string
		// isBoot is set if the edit was made while the node was down.
		isBoot bool
		want   string
	}{
		"another field":           {volume: oldVolume, annotations: "a: b"},
		"no files":                {script: "rm old/table", volume: newVolume},
		"a renamed directory":     {script: "mv old new", volume: newVolume},
		"the annotation":          {volume: newVolume, annotations: rollout.WithoutDataAnnotation + ": once"},
		"a copy while it is down": {script: "cp -a old new", volume: newVolume, isBoot: true},

		"a typo":                       {volume: newVolume, want: "the empty hostPath"},
		"a typo after mv":              {script: "mv old elsewhere", volume: newVolume, want: "no longer exists"},
		"a claim of the same edit":     {volume: "persistentVolumeClaim: {claimName: new}", want: "the empty claim"},
		"a copy while it runs":         {script: "cp -a old new", volume: newVolume, want: "while no pod can write"},
		"an old copy while it is down": {script: "cp -a old new; touch old/later", volume: newVolume, isBoot: true, want: `"later" missing`},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			testkit.WriteFile(t, dir+"/old/table", "precious")
			testkit.Must(t, exec.CommandContext(t.Context(), "sh", "-ec", "cd "+dir+"; "+tc.script).Run())
			pod := func(annotations, volume string) manifest.Document {
				return apptest.Parse(t, fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: db, annotations: {%s}}, spec: {volumes: [{name: v, %s}],
  containers: [{name: c, image: "db:1", volumeMounts: [{name: v, mountPath: /data}]}]}}`, annotations, strings.Replace(volume, "DIR", dir, 1)))[0]
			}
			edit := manifest.Edit{Old: pod("", oldVolume), New: pod(tc.annotations, tc.volume)}
			edits := map[manifest.Key]manifest.Edit{edit.New.Key: edit}

			synctest.Test(t, func(t *testing.T) {
				checker := &datacheck.Checker{
					Cluster:      &rollout.Cluster{Client: fake.NewClientset()},
					ImageVolumes: func(context.Context, string) ([]string, error) { return nil, nil },
				}
				g := New(Config{
					Inner:   imagegate.New(imagegate.Config{Log: slog.New(slog.DiscardHandler)}),
					Check:   checker.Check,
					Inspect: func(context.Context, manifest.Document) (bool, []datacheck.ImageData) { return !tc.isBoot, nil },
				})
				go func() { _ = g.Run(t.Context()) }() // It returns only nil.

				if !tc.isBoot {
					g.Delay(nil)
					g.Delay(edits)
					<-g.Changed()
					time.Sleep(time.Minute)
				}
				problem, isDelayed := g.Delay(edits)[edit.New.Key]
				if isDelayed != (tc.want != "") || (isDelayed && !strings.Contains(problem.Message, tc.want)) {
					t.Errorf("got %v (delayed: %t), want %q", problem, isDelayed, tc.want)
				}
			})
		})
	}
}
