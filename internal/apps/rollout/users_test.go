package rollout

import (
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestSharedObjectIsJudgedByGoodVersions(t *testing.T) {
	type period struct {
		pod  string
		user *User
		want Verdict
	}
	steady, changing := &User{}, &User{Changing: true, Served: true}
	for name, periods := range map[string][]period{
		"the user works":                {{"ready", steady, Succeeded}},
		"the user was down":             {{"crashing", steady, Succeeded}},
		"it was down before its change": {{"crashing", &User{Changing: true}, Succeeded}},
		"its rollback helps":            {{"crashing", changing, Pending}, {"ready", steady, Succeeded}},
		"its rollback does not help":    {{"crashing", changing, Pending}, {"crashing", steady, Failed}},
		"it is removed or left to fail": {{"crashing", changing, Pending}, {"crashing", nil, Succeeded}},
	} {
		edit := Edit{Before: parse(t, settings("greeting: a")), After: parse(t, settings("greeting: b")), Others: parse(t, web("web:1", usesGreeting, ""))}
		now := epoch
		trial := begin(edit, nil, "", snapshotOf(1, podIn(periods[0].pod, "pod", now), now))

		for i, p := range periods {
			got := Pending
			for end := now.Add(time.Hour); got == Pending && now.Before(end); now = now.Add(PollInterval) {
				trial.Follow(func(health.Object) *User { return p.user })
				pod := podIn(p.pod, "pod", now)
				if p.pod == "crashing" {
					pod.Status.ContainerStatuses[0].RestartCount += int32(now.Sub(epoch) / time.Minute)
				}
				got = trial.observe(snapshotOf(1, pod, now), Progress{})
			}
			if got != p.want {
				t.Errorf("%s, period %d: got verdict %d, want %d", name, i, got, p.want)
			}
		}
	}
}
