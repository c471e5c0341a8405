package volumestats

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

func TestStoredMeasurement(t *testing.T) {
	const stored = 1 << 30 // bytes; a new measurement finds fewer
	for name, test := range map[string]struct {
		age    time.Duration
		isUsed bool
	}{
		"is served while it is recent":               {time.Minute, true},
		"is replaced at once if it has expired":      {(retentionPeriods + 1) * time.Minute, false},
		"is replaced at once if it is in the future": {-time.Hour, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				w.pods = []*v1.Pod{pod("uid", "v")}
				cfg := w.config()
				cfg.Period = time.Minute
				cfg.File = filepath.Join(t.TempDir(), "volumes.json")
				volume := recordedVolume{Measured: time.Now().Add(-test.age), Usage: podvolumes.Usage{Method: podvolumes.ByWalk, UsedBytes: new(uint64(stored))}}
				if err := statefile.Save(cfg.File, record{fileVersion, map[types.UID]map[string]recordedVolume{"uid": {"v": volume}}}); err != nil {
					t.Fatal(err)
				}

				a, stop := run(t, cfg)
				defer stop()
				advance(0)
				got := a.Volumes(w.pods[0])
				if len(got) != 1 || (*got[0].UsedBytes == stored) != test.isUsed {
					t.Errorf("got %+v; want one measurement, the stored one: %t", got, test.isUsed)
				}
			})
		})
	}
}
