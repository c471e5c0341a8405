package podrun

import (
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestJobHistory(t *testing.T) {
	pod := func(phase v1.PodPhase, containers ...v1.ContainerStatus) *v1.Pod {
		return &v1.Pod{Spec: v1.PodSpec{NodeName: "n"}, Status: v1.PodStatus{Phase: phase, ContainerStatuses: containers}}
	}
	exited := func(code int32, at int64) *v1.Pod { return pod(v1.PodFailed, ended("app", code, "Error", at)) }
	deleting := func(p *v1.Pod) *v1.Pod {
		p.DeletionTimestamp = new(metav1.Now())
		return p
	}
	restarted := ended("app", 137, "Error", 9)
	restarted.LastTerminationState = ended("app", 7, "Error", 5).State
	evicted := pod(v1.PodFailed)
	evicted.Status.Reason = "Evicted"
	unschedulable := &v1.Pod{Status: v1.PodStatus{Conditions: []v1.PodCondition{
		{Type: v1.PodScheduled, Status: v1.ConditionFalse, Reason: v1.PodReasonUnschedulable},
	}}}
	const open, backoff = -1, batchv1.JobReasonBackoffLimitExceeded
	for name, test := range map[string]struct {
		pods      []*v1.Pod
		condition batchv1.JobConditionType
		reason    string
		want      int
	}{
		"a failed pod will be retried":      {[]*v1.Pod{exited(3, 1)}, "", "", open},
		"an exit code that resembles ours":  {[]*v1.Pod{exited(CodeStart, 1)}, "", "", open},
		"an evicted pod will be replaced":   {[]*v1.Pod{evicted}, "", "", open},
		"pods are still terminating":        {[]*v1.Pod{exited(3, 1)}, batchv1.JobFailureTarget, backoff, open},
		"a retry succeeds":                  {[]*v1.Pod{exited(3, 1), pod(v1.PodSucceeded)}, batchv1.JobComplete, "", 0},
		"the latest failure counts":         {[]*v1.Pod{exited(4, 2), exited(3, 1)}, batchv1.JobFailed, backoff, 4},
		"a sibling that was stopped":        {[]*v1.Pod{exited(3, 1), deleting(exited(143, 2))}, batchv1.JobFailed, backoff, 3},
		"a restarted pod that was stopped":  {[]*v1.Pod{deleting(pod(v1.PodFailed, restarted))}, batchv1.JobFailed, backoff, 7},
		"the only pod was evicted":          {[]*v1.Pod{evicted}, batchv1.JobFailed, backoff, CodeRejected},
		"the only pod was deleted":          {[]*v1.Pod{deleting(exited(143, 1))}, batchv1.JobFailed, backoff, CodeRejected},
		"deadline":                          {[]*v1.Pod{exited(3, 1)}, batchv1.JobFailed, batchv1.JobReasonDeadlineExceeded, CodeTimeout},
		"no image":                          {[]*v1.Pod{pod(v1.PodPending, waiting("app", "ErrImagePull", ""))}, "", "", CodeImage},
		"no program":                        {[]*v1.Pod{pod(v1.PodFailed, ended("app", 128, "StartError", 1))}, "", "", CodeStart},
		"the template does not fit":         {[]*v1.Pod{unschedulable}, "", "", CodeRejected},
		"waiting for a sibling's resources": {[]*v1.Pod{pod(v1.PodRunning), unschedulable}, "", "", open},
	} {
		t.Run(name, func(t *testing.T) {
			var h jobHistory
			var v verdict
			for _, p := range test.pods {
				v = h.add(p)
			}
			if !v.decided {
				v = h.evaluate(&batchv1.Job{Status: batchv1.JobStatus{Conditions: []batchv1.JobCondition{
					{Type: test.condition, Status: v1.ConditionTrue, Reason: test.reason},
				}}})
			}
			isOtherCode := v.decided && v.code != test.want
			if v.decided != (test.want != open) || isOtherCode {
				t.Errorf("got %+v, want code %d", v, test.want)
			}
		})
	}
}
