package apps

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestHeldEditSparesTheRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const allowance, otherEdits = 100, 2
		k := &check{result: failure(manifest.Document{}, &fetchError{pull: errors.New("web:2: 429 Too Many Requests")})}
		attempts := 0
		for end := time.Now().Add(6 * time.Hour); time.Now().Before(end); time.Sleep(time.Until(k.retryAt)) {
			attempts++
			k.conclude()
			if attempts > 12 && attempts <= 12+otherEdits {
				k.retryNow()
			}
		}
		if attempts >= allowance/4 {
			t.Errorf("got %d attempts in six hours", attempts)
		}
	})
}

func TestDownloadsNameTheirApplications(t *testing.T) {
	const pinned = "@sha256:0123456789012345678901234567890123456789012345678901234567890123"
	c := New(Config{Cluster: &rollout.Cluster{Downloads: func() control.Downloads {
		return control.Downloads{{Image: "docker.io/library/web:latest"}, {Image: "web" + pinned}, {Image: "tool:1"}}
	}}})
	c.views.Store(&[]control.Application{
		{Name: "new"},
		{Name: "restored", Revision: 2, History: []control.Revision{{Number: 1, Images: []string{"tool:1"}}, {Number: 2, Images: []string{"web:latest" + pinned}}}},
	})
	defer c.awaited.add("new", pinning.Request{Container: v1.Container{Image: "web"}})()
	c.awaited.add("new", pinning.Request{Container: v1.Container{Image: "tool:1"}})()

	var got [][]string
	for _, d := range c.Downloads() {
		got = append(got, d.Applications)
	}
	if diff := cmp.Diff(got, [][]string{{"new"}, {"restored"}, nil}); diff != "" {
		t.Errorf("got -, want +:\n%s", diff)
	}
}

func TestLoadedImageEndsItsPull(t *testing.T) {
	c := New(Config{})
	c.apps = running(t, "web=Deployment/web@v1 db=Deployment/db@v1").apps
	var canceled []string
	for name, a := range c.apps {
		a.forward = &check{cancel: func() { canceled = append(canceled, name) }}
		defer c.awaited.add(name, pinning.Request{Container: v1.Container{Image: name + ":2"}})()
	}

	c.OnImagesImported([]string{"docker.io/library/web:2"})
	c.noteImports()
	if diff := cmp.Diff(canceled, []string{"web"}); diff != "" {
		t.Errorf("canceled checks: got -, want +:\n%s", diff)
	}
}
