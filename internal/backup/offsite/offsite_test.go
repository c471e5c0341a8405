package offsite

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/robfig/cron/v3"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

var (
	now    = time.Date(2027, 1, 9, 12, 30, 0, 0, time.UTC)
	hourly = cron.Every(time.Hour)
)

func ago(d time.Duration) time.Time { return now.Add(-d) }

func claim(age time.Duration, annotation string) []*v1.PersistentVolumeClaim {
	return []*v1.PersistentVolumeClaim{{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "shop", Name: "db", UID: "u", CreationTimestamp: metav1.NewTime(ago(age)), Annotations: map[string]string{wellknown.Backup: annotation},
		},
		Status: v1.PersistentVolumeClaimStatus{Phase: v1.ClaimBound},
	}}
}

func TestNextRun(t *testing.T) {
	for _, test := range []struct {
		name      string
		succeeded time.Time
		last      attempts
		want      time.Duration
	}{
		{"the first", time.Time{}, attempts{}, 0},
		{"on schedule", ago(20 * time.Minute), attempts{}, 40 * time.Minute},
		{"one was missed", ago(3 * time.Hour), attempts{}, -2 * time.Hour},
		{"the clock was set back", ago(-Week), attempts{}, 0},
		{"after a failure", ago(Day), attempts{failures: 1, ended: now}, time.Minute},
		{"a run is in progress", ago(Day), attempts{running: 1, started: now, failures: 1}, time.Hour},
		{"a slow run delays no other", ago(Day), attempts{running: 1, started: ago(time.Hour)}, 0},
		{"but many do", ago(Day), attempts{running: maxRuns, started: ago(Day)}, clockInterval},
		{"after many", ago(Day), attempts{failures: 30, ended: now}, 15 * time.Minute},
		{"a failure in the future", ago(Day), attempts{failures: 1, ended: ago(-Week)}, 0},
	} {
		if got := nextRun(hourly, Status{Succeeded: test.succeeded}, test.last, now).Sub(now); got != test.want {
			t.Errorf("%s: due in %v, want %v", test.name, got, test.want)
		}
	}
}

func TestNeedsExtraRun(t *testing.T) {
	const mode = wellknown.BackupConsistent
	untried := Part{Mode: mode, Waiting: ago(time.Minute)}
	for _, test := range []struct {
		name string
		age  time.Duration // of the last run
		part Part
		last attempts
		want bool
	}{
		{"a first upload was interrupted", resumeDelay, untried, attempts{}, true},
		{"the last run is recent", time.Minute, untried, attempts{}, false},
		{"a run is in progress", resumeDelay, untried, attempts{running: 1}, false},
		{"runs fail, and have their own backoff", resumeDelay, untried, attempts{failures: 1}, false},
		{"it has an earlier backup", resumeDelay, Part{Mode: mode, Waiting: now, Time: ago(Day)}, attempts{}, false},
		{"its upload has failed", resumeDelay, Part{Mode: mode, Waiting: now, Failure: Failure{Message: "cause"}}, attempts{}, false},
		{"no run can store it", resumeDelay, Part{Mode: mode, Waiting: now, Skipped: "reason"}, attempts{}, false},
		{"it is excluded", resumeDelay, Part{Mode: wellknown.BackupExclude}, attempts{}, false},
		{"it is no volume", resumeDelay, Part{Waiting: now}, attempts{}, false},
	} {
		status := Status{Succeeded: ago(test.age), Parts: []Part{test.part}}
		if got := needsExtraRun(status, test.last, now); got != test.want {
			t.Errorf("%s: got %t, want %t", test.name, got, test.want)
		}
	}
}

func TestProblems(t *testing.T) {
	failure := Failure{Message: "cause"}
	idle := attempts{agentStart: ago(Week), started: ago(time.Hour), ended: ago(time.Hour)}
	running := attempts{agentStart: ago(Week), started: ago(5 * time.Hour)}
	checked := Task{Attempted: ago(Day)}
	with := func(p Part) Status { return Status{Succeeded: now, Check: checked, Parts: []Part{p}} }
	lacksClaim := Status{Succeeded: now, Check: checked, Parts: []Part{{Name: "shop/db", UID: "u", Failure: failure}}}
	skipsClaim := Status{Succeeded: now, Check: checked, Parts: []Part{{Name: "shop/db", UID: "u", Skipped: "it is on NFS"}}}
	for _, test := range []struct {
		name   string
		status Status
		last   attempts
		claims []*v1.PersistentVolumeClaim
		want   string
	}{
		{"healthy", Status{Succeeded: ago(time.Hour), Check: checked}, idle, nil, ""},
		{"just configured", Status{}, attempts{agentStart: now}, nil, ""},
		{"just switched on", Status{Succeeded: ago(Week), Check: checked}, attempts{agentStart: ago(time.Minute)}, nil, ""},
		{"one failure", Status{Succeeded: ago(time.Hour), Check: checked, Failure: failure}, idle, nil, "BackupFailed warning"},
		{"two runs are missing", Status{Succeeded: ago(3 * time.Hour), Check: checked, Failure: failure}, idle, nil, "BackupOverdue error"},
		{"it has never worked", Status{Since: ago(Day), Failure: failure}, idle, nil, "BackupOverdue error"},
		{"a run hangs", Status{Succeeded: ago(6 * time.Hour), Check: checked}, running, nil, "BackupOverdue error"},
		{"the first run is long", Status{}, running, nil, "BackupOverdue warning"},
		{"a claim is missing", lacksClaim, idle, claim(Day, ""), "BackupIncomplete error"},
		{"it was excluded since", lacksClaim, idle, claim(Day, wellknown.BackupExclude), ""},
		{"it was deleted since", lacksClaim, idle, nil, ""},
		{"no run can store a claim", skipsClaim, idle, claim(Day, ""), "BackupIncomplete error"},
		{"the operator knows that", skipsClaim, idle, claim(Day, wellknown.BackupExclude), ""},
		{"an upload outlasts a run", with(Part{Waiting: ago(time.Hour)}), idle, nil, ""},
		{"a small volume is read whole", with(Part{Reading: Reading{FullRead: 1 << 20}}), idle, nil, ""},
		{"a large volume is read whole", with(Part{Reading: Reading{FullRead: 1 << 30}}), idle, nil, "BackupNotIncremental warning"},
		{"a first upload is long", with(Part{Waiting: ago(2 * time.Hour)}), idle, nil, "BackupOverdue warning"},
		{"a later one is", with(Part{Waiting: ago(2 * time.Hour), Time: ago(Day)}), idle, nil, "BackupOverdue error"},
		{"no FUSE", Status{Succeeded: now, Check: checked, LacksFUSE: true, Parts: []Part{{Mode: "consistent"}}}, idle, nil, "HostUnfit warning"},
		{"a bind mount", with(Part{Name: "/srv", Gap: "unannotated"}), idle, nil, "HostPathNotBackedUp error"},
		{"the check has failed", Status{Succeeded: now, Check: Task{Attempted: now, Failure: failure}}, idle, nil, "BackupCheckFailed error"},
		{"the check never finishes", Status{Succeeded: now, Since: ago(3 * Week)}, idle, nil, "BackupCheckFailed warning"},
		{"nothing can be deleted", Status{Succeeded: now, Check: checked, Retention: Task{Failure: failure}}, idle, nil, "BackupRetentionFailed warning"},
	} {
		var got []string
		for _, p := range problems(hourly, test.status, test.last, test.claims, now) {
			got = append(got, fmt.Sprint(p.Code, " ", p.Severity))
		}
		if strings.Join(got, ", ") != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestUnprotected(t *testing.T) {
	empty := v1alpha1.VolumeMetrics{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db"}}
	empty.UsedBytes = new(int64(4096))
	for _, test := range []struct {
		name   string
		claims []*v1.PersistentVolumeClaim
		usage  []v1alpha1.VolumeMetrics
		copies Copies
		warns  bool
	}{
		{"never copied", claim(2*Day, ""), nil, nil, true},
		{"copied long ago", claim(9*Week, ""), nil, Copies{"u": ago(8 * Day)}, true},
		{"copied this week", claim(9*Week, ""), nil, Copies{"u": ago(6 * Day)}, false},
		{"new", claim(time.Hour, ""), nil, nil, false},
		{"empty", claim(2*Day, ""), []v1alpha1.VolumeMetrics{empty}, nil, false},
		{"excluded", claim(2*Day, wellknown.BackupExclude), nil, nil, false},
	} {
		if got := Unprotected(Data{Claims: test.claims, Usage: test.usage}, func() Copies { return test.copies }, now); (len(got) > 0) != test.warns {
			t.Errorf("%s: got %v", test.name, got)
		}
	}
}

func TestUnprotectedDirectories(t *testing.T) {
	data := Data{Directories: []string{"/copied", "/db", "/empty"}, HasOwnData: func(dir string) bool { return dir != "/empty" }}
	got := Unprotected(data, func() Copies { return Copies{"/copied": ago(Day), "/db": ago(2 * Week)} }, now)
	if len(got) != 1 || !strings.HasSuffix(got[0].Message, ": /db") {
		t.Errorf("got %v, want a warning of /db alone", got)
	}
}

func TestNextSubset(t *testing.T) {
	failed := Task{Failure: Failure{Message: "damage"}}
	for _, test := range []struct {
		status Status
		want   int
	}{
		{Status{}, 1},
		{Status{Subset: 7}, 8},
		{Status{Subset: 20}, 1},
		{Status{Subset: 7, Check: failed}, 7},
		{Status{Check: failed}, 0}, // 0.4.0 has found the damage, in a random sample
	} {
		if got := test.status.NextSubset(20); got != test.want {
			t.Errorf("%+v: got %d, want %d", test.status, got, test.want)
		}
	}
}
