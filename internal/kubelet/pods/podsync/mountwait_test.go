package podsync

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// scriptedVolumes lets each wait time out with the next error. After the last one, the volumes are mounted.
type scriptedVolumes struct {
	volumes
	errs []error
}

func (v *scriptedVolumes) WaitForMount(ctx context.Context, _ *v1.Pod) error {
	if len(v.errs) == 0 {
		return nil
	}
	<-ctx.Done()
	err := v.errs[0]
	v.errs = v.errs[1:]
	return err
}

func TestEventsWhileVolumesMount(t *testing.T) {
	const failed = "Warning FailedMount Unable to attach or mount volumes: "
	slow, busy, full := podvolumes.ErrInProgress, errors.New("busy"), errors.New("full")
	for _, test := range []struct {
		name    string
		waits   []error
		want    []string
		wantErr error
	}{
		{"only slow", []error{slow, slow}, nil, nil},
		{"a late reason", []error{slow, slow, busy}, []string{failed + "busy"}, nil},
		{"each reason once", []error{busy, busy, full}, []string{failed + "busy", failed + "full"}, nil},
		{"too slow", []error{slow, slow, slow, slow}, []string{failed + slow.Error()}, slow},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := newWorld(t, func(c *Config) {
				c.MountNotice, c.MountWait = time.Millisecond, 4*time.Millisecond
				c.Volumes = &scriptedVolumes{volumes: c.Volumes, errs: test.waits}
			})
			if err := w.waitForVolumes(t.Context(), w.pod); !errors.Is(err, test.wantErr) {
				t.Errorf("got %v, want %v", err, test.wantErr)
			}
			if diff := cmp.Diff(test.want, w.eventsSoFar()); diff != "" {
				t.Errorf("events (-want +got):\n%s", diff)
			}
		})
	}
}
