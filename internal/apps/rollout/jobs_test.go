package rollout

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

var jobObject = health.Object{Kind: kindJob, Namespace: "default", Name: "migrate"}

func migration(spec string) string {
	return "{apiVersion: batch/v1, kind: Job, metadata: {name: migrate}, spec: {" + spec +
		" template: {spec: {restartPolicy: Never, containers: [{name: c, image: m}]}}}}"
}

// withJob adds the Job migrate to a snapshot. state is that of its pod, or of the Job. "expired REASON" leaves only
// an event of the time changed. The prefix "old " stands for the run before the edit.
func withJob(s *Snapshot, state string, changed time.Time) *Snapshot {
	job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "migrate", UID: types.UID(changed.String())}}
	state, isOld := strings.CutPrefix(state, "old ")
	if isOld {
		job.UID = "old"
		changed = epoch.Add(-time.Minute)
	}
	failed := ownedPod("crashing", job)
	failed.Status.Phase = v1.PodFailed

	var pods []*v1.Pod
	switch reason, isExpired := strings.CutPrefix(state, "expired "); {
	case isExpired:
		involved := v1.ObjectReference{Kind: kindJob, Namespace: "default", Name: "migrate"}
		s.jobEvents = []v1.Event{{ObjectMeta: job.ObjectMeta, InvolvedObject: involved, Reason: reason, LastTimestamp: metav1.NewTime(changed)}}
		return s
	case state == "gone":
		return s
	case state == "suspended":
		job.Spec.Suspend = new(true)
	case state == "complete":
		job.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobComplete, Status: v1.ConditionTrue}}
	case state == "failed":
		job.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobFailed, Status: v1.ConditionTrue, Reason: "BackoffLimitExceeded"}}
		pods = append(pods, failed)
	case state == "backoff":
		pods = append(pods, failed)
	case state == "queued":
		pods = append(pods, ownedPod("too-large", job))
		s.pods = append(s.pods, podIn("slow", "other-job", s.now))
	default:
		pods = append(pods, ownedPod(state, job))
	}
	for _, pod := range s.workloads[webObject].current {
		pod.Spec.RestartPolicy = v1.RestartPolicyAlways
	}
	s.add(kindJob, job, jobWorkload(job, pods))
	return s
}

// A verdictLog records the changes of a trial's verdict.
type verdictLog struct {
	last    Verdict
	changes []string
}

func (l *verdictLog) note(v Verdict, now time.Time) {
	if v != l.last && l.last != Succeeded {
		l.last = v
		l.changes = append(l.changes, fmt.Sprint([]string{"pending", "good", "failed"}[v], " at ", now.Sub(epoch)))
	}
}

func (l *verdictLog) String() string { return strings.Join(l.changes, ", ") }

func TestJobsBelongToTheTrial(t *testing.T) {
	const second, minute, hour = time.Second, time.Minute, time.Hour
	for name, tc := range map[string]struct {
		// before is the Job's document before the edit, and live is its state then.
		before, live string
		isRendered   bool
		// The state of a phase is that of the Job. Around it is the pod of web, which is ready by default.
		phases        []phase
		want, message string
	}{
		"a short Job":         {phases: []phase{{"slow", 10 * second, ""}, {"complete", hour, ""}}, want: "good at 1m0s"},
		"a Job of an hour":    {phases: []phase{{"slow", hour, ""}, {"complete", hour, ""}}, want: "good at 1h0m0s"},
		"pods wait for it":    {phases: []phase{{"slow", hour, "slow"}, {"complete", 5 * minute, "slow"}, {"complete", hour, ""}}, want: "good at 1h6m0s"},
		"pods stay unready":   {phases: []phase{{"slow", hour, "slow"}, {"complete", hour, "slow"}}, want: "failed at 1h9m56s", message: "no progress"},
		"pods crash":          {phases: []phase{{"slow", hour, "crashing"}}, want: "failed at 1m0s", message: "keeps exiting"},
		"a second attempt":    {phases: []phase{{"backoff", 5 * minute, ""}, {"slow", minute, ""}, {"complete", hour, ""}}, want: "good at 6m0s"},
		"restarts on failure": {phases: []phase{{"crashing", 5 * minute, ""}, {"complete", hour, ""}}, want: "good at 5m0s"},
		"suspended":           {phases: []phase{{"suspended", hour, ""}}, want: "good at 1m0s"},
		"behind another Job":  {phases: []phase{{"queued", hour, ""}, {"complete", hour, ""}}, want: "good at 1h0m0s"},
		"too large":           {phases: []phase{{"too-large", hour, ""}}, want: "failed at 46s", message: "cannot be scheduled"},
		"no image":            {phases: []phase{{"no-image", hour, ""}}, want: "failed at 46s", message: "the Job cannot start"},
		"a late failure": {
			phases: []phase{{"slow", hour, ""}, {"failed", hour, ""}},
			want:   "failed at 1h0m0s", message: "the Job has failed (BackoffLimitExceeded): container c exited with code 1",
		},
		"the owner repeats it": {
			phases: []phase{{"failed", hour, ""}, {"gone", 2 * second, ""}, {"slow", 5 * minute, ""}, {"complete", hour, ""}},
			want:   "failed at 0s, pending at 1h0m2s, good at 1h5m2s",
		},

		"expires after a success": {phases: []phase{{"slow", 2 * minute, ""}, {"expired Completed", hour, ""}}, want: "good at 2m0s"},
		"expires after a failure": {
			phases: []phase{{"slow", 2 * minute, ""}, {"gone", 4 * second, ""}, {"expired DeadlineExceeded", hour, ""}, {"gone", hour, ""}},
			want:   "failed at 2m4s", message: "DeadlineExceeded",
		},
		"an earlier run has expired": {phases: []phase{{"old expired DeadlineExceeded", hour, ""}}, want: "good at 1m0s"},

		"an unchanged Job": {before: migration(""), live: "old failed", phases: []phase{{"old failed", hour, ""}}, want: "good at 1m0s"},
		"an edit that starts no run": {
			before: migration("backoffLimit: 1,"), live: "old failed", phases: []phase{{"old failed", hour, ""}}, want: "good at 1m0s",
		},
		"an edit that replaces it": {
			before: migration("completions: 2,"), live: "old complete", phases: []phase{{"failed", hour, ""}}, want: "failed at 0s",
		},
		"an edit that resumes it": {
			before: migration("suspend: true,"), live: "old suspended", phases: []phase{{"old failed", hour, ""}}, want: "failed at 0s",
		},
		"a chart creates it again": {before: migration(""), isRendered: true, phases: []phase{{"failed", hour, ""}}, want: "failed at 0s"},
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:2", "", ""), migration(""))}
			if tc.before != "" {
				edit.Before = append(edit.Before, parse(t, tc.before)...)
			}
			if tc.isRendered {
				edit.Rendered = sets.New(edit.After[1].Key)
			}
			trial := begin(edit, nil, "", withJob(snapshotOf(1, podIn("ready", "old", epoch), epoch), cmp.Or(tc.live, "gone"), epoch))

			var got verdictLog
			now := epoch
			for _, p := range tc.phases {
				for start := now; now.Sub(start) < p.duration; now = now.Add(PollInterval) {
					s := withJob(snapshotOf(2, podIn(cmp.Or(p.around, "ready"), "new", now), now), p.state, start)
					got.note(trial.observe(s, Progress{}), now)
					if trial.Healthy && (p.state == "slow" || got.last == Failed) {
						t.Fatalf("at %v, the next edit would accept the revision", now.Sub(epoch))
					}
				}
			}
			if got.String() != tc.want {
				t.Errorf("got %q, want %q", &got, tc.want)
			}
			if got.last == Failed && (!strings.Contains(trial.Failure.Message, tc.message) || trial.DataRisk() == "") {
				t.Errorf("got %+v and the risk %q, want %q and a risk", trial.Failure, trial.DataRisk(), tc.message)
			}
		})
	}
}

func TestFailedJobOutlastsOtherEdits(t *testing.T) {
	snapshot := func(state string) *Snapshot {
		return withJob(snapshotOf(1, podIn("ready", "old", epoch), epoch), state, epoch.Add(time.Second))
	}
	failing := parse(t, settings("a: b"), migration(""))
	for name, tc := range map[string]struct {
		after []string
		state string
		want  Verdict
	}{
		"another object is edited": {[]string{settings("a: c"), migration("")}, "gone", Failed},
		"its limit is edited":      {[]string{settings("a: b"), migration("backoffLimit: 9,")}, "failed", Failed},
		"it is corrected":          {[]string{settings("a: b"), migration("completions: 2,")}, "complete", Succeeded},
		"it is removed":            {[]string{settings("a: b")}, "failed", Succeeded},
	} {
		first := begin(Edit{Before: failing[:1], After: failing}, nil, "", snapshot("gone"))
		first.observe(snapshot("failed"), Progress{})
		second := begin(Edit{Before: failing, After: parse(t, tc.after...)}, restarted(t, first), "", snapshot("failed"))
		if got := second.observe(snapshot(tc.state), Progress{}); got != tc.want {
			t.Errorf("%s: got the verdict %v, want %v", name, got, tc.want)
		}
	}
}

func TestWhichJobsAreAwaited(t *testing.T) {
	const cronJob = `{apiVersion: batch/v1, kind: CronJob, metadata: {name: nightly}, spec: {schedule: "@daily",
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: m}]}}}}}}`
	job := parse(t, migration(""))
	for name, tc := range map[string]struct {
		edit          Edit
		first, noWait bool
		want          Verdict
	}{
		"a new Job":                  {edit: Edit{After: job}, want: Pending},
		"a Job of a first revision":  {first: true, want: Pending},
		"the owner does not wait":    {edit: Edit{After: job}, noWait: true, want: Succeeded},
		"a CronJob":                  {edit: Edit{After: parse(t, cronJob)}, want: Succeeded},
		"a hook, which Helm watches": {edit: Edit{Hook: "the hook migrate", HookTasks: job}, want: Succeeded},
	} {
		trial := begin(tc.edit, nil, "", &Snapshot{now: epoch})
		trial.NoWait = tc.noWait
		if tc.first {
			trial.Watch(job, epoch)
		}
		got := trial.observe(withJob(snapshotOf(1, podIn("ready", "old", epoch), epoch), "slow", epoch), Progress{})
		if waits := trial.Waits(); got != tc.want || (got == Pending && (len(waits) != 1 || waits[0].Object != jobObject)) {
			t.Errorf("%s: got the verdict %v and the waits %v, want %v", name, got, waits, tc.want)
		}
	}
}
