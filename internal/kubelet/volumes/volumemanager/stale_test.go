package volumemanager

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
)

// A mounted volume that cannot be updated gets an event at once, and again before that event expires.
func TestStaleVolume(t *testing.T) {
	const prefix = "Warning FailedMount MountVolume.SetUp failed for volume "
	for name, tc := range map[string]struct {
		volume v1.Volume
		change func(w *world)
		want   string
	}{
		"deleted ConfigMap": {
			configMap("cm"), func(w *world) { w.api.set("cm", "") },
			prefix + `"cm" : ConfigMap ns/cm: not found; the volume keeps its content`,
		},
		"failed republish": {
			inlineCSI("keys"), func(w *world) { w.disk.setFail("setUp keys", errors.New("denied")) },
			prefix + `"keys" : denied; the volume keeps its content`,
		},
		"API outage": {configMap("cm"), func(w *world) { w.api.setDown(errors.New("away")) }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, newDisk(), func(t *testing.T, w *world) {
				w.api.set("cm", "1")
				w.mount(podOf("a", tc.volume))
				tc.change(w)
				w.Trigger("a")
				for _, wait := range []time.Duration{0, staleEventInterval * 3 / 2} {
					time.Sleep(wait)
					synctest.Wait()
					got := ""
					for len(w.events.Events) > 0 {
						got += <-w.events.Events
					}
					if got != tc.want {
						t.Errorf("after %v: got %q, want %q", wait, got, tc.want)
					}
				}
			})
		})
	}
}

func TestWaitingPodIsNotStale(t *testing.T) {
	run(t, newDisk(), func(t *testing.T, w *world) {
		w.disk.setFail("setUp data", errors.New("disk full"))
		if err := w.mountWithin(podOf("a", emptyDir("data")), time.Minute); err == nil || len(w.events.Events) > 0 {
			t.Errorf("got %v and %d events, want only an error", err, len(w.events.Events))
		}
	})
}
