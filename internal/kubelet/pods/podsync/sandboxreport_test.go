package podsync

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// countingStatuses counts the reports of each kind.
type countingStatuses struct {
	statuses
	plain, interim int
}

func (s *countingStatuses) Report(pod *v1.Pod, status *observed.Status, waits map[string]reason.Wait) v1.PodStatus {
	s.plain++
	return s.statuses.Report(pod, status, waits)
}

func (s *countingStatuses) ReportInterim(pod *v1.Pod, status *observed.Status, waits map[string]reason.Wait) {
	s.interim++
	s.statuses.ReportInterim(pod, status, waits)
}

// What a sync observes after it has created a sandbox may include the exits that it caused.
func TestReportsAfterNewSandboxAreInterim(t *testing.T) {
	var reports countingStatuses
	w := newWorld(t, func(c *Config) { reports.statuses, c.Statuses = c.Statuses, &reports })
	w.main().Image, w.main().ImagePullPolicy = "example.com/missing:1", v1.PullNever // so the sync ends with a report
	if err := w.sync(); err == nil {
		t.Fatal("a container started without its image")
	}
	if reports.plain != 1 || reports.interim != 2 {
		t.Errorf("got %d plain and %d interim reports, want 1 and 2", reports.plain, reports.interim)
	}
}
