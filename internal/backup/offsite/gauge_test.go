package offsite

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

func TestGauge(t *testing.T) {
	in := &instance.Instance{Root: t.TempDir()}
	gauge := NewScheduler(SchedulerConfig{Instance: in, Repository: "/backups"}).Gauge()
	for _, step := range []struct {
		name   string
		status Status
		want   float64
	}{
		{"no backup yet", Status{Repository: "/backups"}, 0},
		{"a backup", Status{Repository: "/backups", Succeeded: time.Unix(1000, 0)}, 1000},
		{"a failure since", Status{Repository: "/backups", Succeeded: time.Unix(1000, 0), Failure: Failure{Message: "full"}}, 1000},
		{"a backup to the previous repository", Status{Repository: "/old", Succeeded: time.Unix(2000, 0)}, 0},
	} {
		if err := step.status.Save(in); err != nil {
			t.Fatal(err)
		}
		if got := testutil.ToFloat64(gauge); got != step.want {
			t.Errorf("%s: got %v, want %v", step.name, got, step.want)
		}
	}
}
