package scrape

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// forbidsOnce rejects the first event and records the reasons of all.
type forbidsOnce []string

func (f *forbidsOnce) Create(_ context.Context, _ string, event any) error {
	if *f = append(*f, event.(*corev1.Event).Reason); len(*f) == 1 {
		return apierrors.NewForbidden(corev1.Resource("events"), "", errors.New("no"))
	}
	return nil
}

func TestWithoutPermission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var api forbidsOnce
		var log strings.Builder
		r := NewEventRecorder(&api, slog.New(slog.NewTextHandler(&log, nil)))
		for range 2 * queueSize { // must not block
			r.Record(&store.Target{}, "", "early", "")
		}
		stop := testkit.Run(t, r.Run)
		time.Sleep(forbiddenBackoff)
		r.Record(&store.Target{}, "", "late", "")
		synctest.Wait()
		stop()
		if got := strings.Join(api, " "); got != "early late" || strings.Count(log.String(), "allow this server") != 1 {
			t.Errorf("sent %q, and logged %q", got, &log)
		}
	})
}
