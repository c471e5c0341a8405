package notifier

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestSubjectNamesOnlyAHostDirectory(t *testing.T) {
	host := health.Object{Kind: "Host"}
	for want, p := range map[string]health.Problem{
		"Host: /srv/photos: HostPathNotBackedUp": {Code: health.HostPathNotBackedUp, Object: host, Field: "/srv/photos"},
		"Host: BackupCheckFailed":                {Code: health.BackupCheckFailed, Object: host, Field: "backups.repository"},
	} {
		if got := subject(p); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestMessageNamesOnlyAValidImage(t *testing.T) {
	for image, want := range map[string]string{
		"nginx:1.277":                           "Pod shop/web: ImagePullFailed: cannot pull image nginx:1.277",
		"https://anna:hunter2@example.com/shop": "Pod shop/web: ImagePullFailed",
		"":                                      "Pod shop/web: ImagePullFailed",
	} {
		p := health.Problem{Code: health.ImagePullFailed, Object: health.Pod("shop", "web"), Image: image, Message: "hunter2"}
		if got := describe(p); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestOneNamespaceHidesNoOtherProblem(t *testing.T) {
	problems := []health.Problem{{Code: health.CrashLoop, Object: health.Pod("shop", "db"), Confirmed: true}}
	for i := range 2 * maxQueued {
		problems = append(problems, health.Problem{Code: health.CrashLoop, Object: health.Pod("user", fmt.Sprint(i)), Confirmed: true})
	}
	var q queue
	q.add(announcements{}.begin(problems, time.Now()))
	if text := q.message("edge").Text; len(q.Events) != maxQueued || !strings.Contains(text, "shop/db") {
		t.Errorf("got %d events and the text %q, want %d, and the pod shop/db", len(q.Events), text, maxQueued)
	}
}
