package imagegate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var present sync.Map
		cancelled := make(chan struct{})
		g := New(Config{Log: slog.New(slog.DiscardHandler), Pull: func(ctx context.Context, _ manifest.Document, c *v1.Container) error {
			if c.Image == "slow" {
				<-ctx.Done()
				close(cancelled)
			}
			if _, ok := present.Load(c.Image); !ok {
				return errors.New("not found")
			}
			return nil
		}})
		testkit.Run(t, g.Run)
		key := manifest.Key{Kind: "Pod", Namespace: "default", Name: "web"}
		document := func(images ...string) manifest.Document {
			pod := &v1.Pod{}
			for _, image := range images {
				pod.Spec.Containers = append(pod.Spec.Containers, v1.Container{Image: image})
			}
			return manifest.Document{Key: key, Object: pod, Written: fmt.Append(nil, images)}
		}
		// expect checks the settled result of an edit from image v1 to images.
		expect := func(want string, images ...string) {
			t.Helper()
			edits := map[manifest.Key]manifest.Edit{key: {Old: document("v1"), New: document(images...)}}
			g.Delay(edits)
			synctest.Wait()
			got := "applied"
			if problem, delayed := g.Delay(edits)[key]; problem != nil {
				got = problem.Field + ": " + problem.Message
			} else if delayed {
				got = "pulling"
			}
			if got != want {
				t.Errorf("edit to %v: got %q, want %q", images, got, want)
			}
		}

		expect("applied", "v1", "v1")
		expect("pulling", "slow")
		expect("spec.containers[0].image: not found", "v2", "v3")
		<-cancelled

		present.Store("v2", true)
		time.Sleep(2 * time.Second) // the longest first backoff
		expect("spec.containers[1].image: not found", "v2", "v3")

		<-g.Changed()
		present.Store("v3", true)
		g.Trigger()
		expect("applied", "v2", "v3")
		<-g.Changed()
	})
}
