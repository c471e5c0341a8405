package apps

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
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

func TestLoadedImageEndsItsPull(t *testing.T) {
	c := running(t, "web=Deployment/web@v1 db=Deployment/db@v1")
	var canceled []string
	for name, a := range c.apps {
		a.forward = &check{cancel: func() { canceled = append(canceled, name) }}
		defer c.images.await(name, pinning.Request{Container: v1.Container{Image: name + ":2"}})()
	}

	c.OnImagesImported([]string{"docker.io/library/web:2"})
	c.noteImports()
	if diff := cmp.Diff(canceled, []string{"web"}); diff != "" {
		t.Errorf("canceled checks: got -, want +:\n%s", diff)
	}
}
