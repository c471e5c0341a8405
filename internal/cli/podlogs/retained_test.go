package podlogs

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/failedlogs"
)

func TestLastFailure(t *testing.T) {
	run := func(pod, container string, minute int) failedlogs.Run {
		return failedlogs.Run{
			Namespace: "ns", Pod: pod, PodUID: pod, Container: container, Owners: []failedlogs.Owner{{Kind: "Deployment", Name: "web"}},
			Ended: time.Date(2026, 1, 1, 12, minute, 0, 5, time.UTC),
		}
	}
	runs := []failedlogs.Run{run("web-a", "c", 1), run("web-b", "proxy", 2), run("web-c", "init", 3), run("web-c", "c", 4)}
	restartedAt := func(minute int) []*v1.Pod {
		pod, _ := decode(t, fmt.Sprintf(`{apiVersion: v1, kind: Pod,
  status: {containerStatuses: [{name: c, lastState: {terminated: {finishedAt: "2026-01-01T12:%02d:00Z"}}}]}}`, minute)).(*v1.Pod)
		return []*v1.Pod{pod}
	}
	const last = "[web-c/init web-c/c] [web-b web-a]"
	for name, tc := range map[string]struct {
		Selection
		want string
	}{
		"workload":          {Selection{Namespace: "ns", Name: "web"}, last},
		"with its kind":     {Selection{Namespace: "ns", Name: "deploy/web"}, last},
		"another kind":      {Selection{Namespace: "ns", Name: "sts/web"}, "[] []"},
		"another namespace": {Selection{Namespace: "default", Name: "web"}, "[] []"},
		"pod":               {Selection{Namespace: "ns", Name: "pod/web-a"}, "[web-a/c] []"},
		"container":         {Selection{Namespace: "ns", Name: "web", Container: "proxy"}, "[web-b/proxy] []"},
		"an older restart":  {Selection{Namespace: "ns", Name: "web", Pods: restartedAt(3)}, last},
		"the same run":      {Selection{Namespace: "ns", Name: "web", Pods: restartedAt(4)}, "[] []"},
		"a newer restart":   {Selection{Namespace: "ns", Name: "web", Pods: restartedAt(5)}, "[] []"},
	} {
		t.Run(name, func(t *testing.T) {
			selected, earlier := tc.LastFailure(runs)
			var names []string
			for _, run := range selected {
				names = append(names, run.Pod+"/"+run.Container)
			}
			if got := fmt.Sprint(names, earlier); got != tc.want {
				t.Errorf("got %s, want %s", got, tc.want)
			}
		})
	}
}

func TestReadRetained(t *testing.T) {
	run := failedlogs.Run{Path: filepath.Join(t.TempDir(), "1.log")}
	content := `{"cause":"exited with code 1"}
2026-01-01T12:00:01Z stdout F one
2026-01-01T12:00:02Z stdout P t
2026-01-01T12:00:02Z stdout F wo
2026-01-01T12:00:03Z stderr F three
`
	if err := os.WriteFile(run.Path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	for want, cfg := range map[string]Config{
		"one two three": {Tail: new(int64(100))},
		"three":         {Tail: new(int64(1))},
		"two three":     {Since: time.Date(2026, 1, 1, 12, 0, 2, 0, time.UTC)},
	} {
		var got []string
		cfg.MaxLine = 100
		cfg.Emit = func(line Line) error {
			got = append(got, line.Text)
			return nil
		}
		if err := ReadRetained(t.Context(), run, cfg); err != nil || strings.Join(got, " ") != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}
