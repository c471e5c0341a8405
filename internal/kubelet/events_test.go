package kubelet

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

func TestOnlyANewCauseExceedsTheRateLimit(t *testing.T) {
	correlator := record.NewEventCorrelatorWithOptions(record.CorrelatorOptions{SpamKeyFunc: rateLimitKey, Clock: clocktesting.NewFakeClock(time.Now())})
	sent := func(times int, pod, why, message string) (n int) {
		for range times {
			result, err := correlator.EventCorrelate(&v1.Event{
				InvolvedObject: v1.ObjectReference{Kind: "Pod", Name: pod}, Type: v1.EventTypeWarning, Reason: why, Message: message, Count: 1,
			})
			if err != nil {
				t.Fatal(err)
			}
			if !result.Skip {
				n++
			}
		}
		return n
	}

	limit := sent(100, "a", reason.BackOff, "back-off")
	if got := sent(100, "b", reason.BackOff, "back-off"); got != limit || limit == 100 {
		t.Fatalf("got %d events of one pod and %d of another, want the same limit for each", limit, got)
	}
	for _, cause := range []string{"exited with code 1", "ran out of memory"} {
		if got := sent(100, "a", reason.ContainerFailed, cause); got != 1 {
			t.Errorf("%s: got %d events beyond the limit, want 1", cause, got)
		}
	}
}
