package rollout

import (
	"cmp"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestRejectedConfigurationIsNoRisk(t *testing.T) {
	version := func(container, greeting string) []string {
		return []string{web("web:1", container+usesGreeting+", "+mount, claim+", initContainers: [{name: chown, image: web:1, "+mount+"}]"), settings("greeting: " + greeting)}
	}
	for name, tc := range map[string]struct {
		earlier, container string // what an earlier edit of the trial, and this edit, add to the container
		imageID            string
		ranFor             time.Duration
		exitCode           int32 // 0 while it runs
		generated          bool  // whether the edit renames the ConfigMap too, as kustomize does
		risk               bool
	}{
		"generated, and it exits at once": {generated: true, ranFor: time.Second, exitCode: 1},
		"generated, and it runs":          {generated: true, ranFor: time.Minute, risk: true},
		"generated, with another command": {generated: true, container: "args: [migrate], ", ranFor: time.Second, exitCode: 1, risk: true},
		"it exits at once":                {ranFor: time.Second, exitCode: 1},
		"it has just started":             {ranFor: time.Second},
		"it exits later":                  {ranFor: time.Minute, exitCode: 1, risk: true},
		"it runs":                         {ranFor: time.Minute, risk: true},
		"it is killed":                    {ranFor: time.Second, exitCode: 137, risk: true},
		"its tag has moved":               {imageID: "new", ranFor: time.Second, exitCode: 1, risk: true},
		"another command":                 {container: "args: [migrate], ", ranFor: time.Second, exitCode: 1, risk: true},
		"an earlier new command":          {earlier: "args: [migrate], ", ranFor: time.Second, exitCode: 1, risk: true},
	} {
		t.Run(name, func(t *testing.T) {
			old := podIn("ready", "old", epoch)
			old.Status.ContainerStatuses[0].ImageID = "good"
			before := parse(t, version(tc.earlier, "hello")...)
			var trial *Trial
			if tc.earlier != "" {
				trial = begin(Edit{Before: parse(t, version("", "hello")...), After: before}, nil, "", snapshotOf(1, old, epoch))
			}
			after := strings.Join(version(tc.earlier+tc.container, "typo"), "\n---\n")
			if tc.generated {
				after = strings.ReplaceAll(after, "name: settings", "name: settings-5f7b")
			}
			edit := Edit{Before: before, After: parse(t, after), RestartOnChange: true}
			trial = restarted(t, begin(edit, trial, "", snapshotOf(1, old, epoch)))

			now := epoch.Add(tc.ranFor)
			pod := podIn("ready", "new", epoch)
			pod.Status.ContainerStatuses[0].State.Running.StartedAt = metav1.NewTime(epoch)
			if tc.exitCode != 0 {
				pod = podIn("crashing", "new", epoch)
				exit := pod.Status.ContainerStatuses[0].LastTerminationState.Terminated
				exit.ContainerID = "new-run"
				exit.ExitCode = tc.exitCode
				exit.FinishedAt = metav1.NewTime(now)
			}
			pod.Status.ContainerStatuses[0].ImageID = cmp.Or(tc.imageID, "good")
			completed := v1.ContainerState{Terminated: &v1.ContainerStateTerminated{ContainerID: "chown-run"}}
			pod.Status.InitContainerStatuses = []v1.ContainerStatus{{Name: "chown", ImageID: "good", State: completed}}

			trial.observe(snapshotOf(2, pod, now), Progress{})
			if got := trial.DataRisk(); (got != "") != tc.risk {
				t.Errorf("got the risk %q, want one: %v", got, tc.risk)
			}
		})
	}
}
