package rollout

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestNoDeadlineRunsDuringADownload(t *testing.T) {
	// observe observes a trial for an hour in which its new pod is in a state, and returns the last verdict.
	observe := func(trial *Trial, from time.Time, state string, downloads ...control.Download) (verdict Verdict) {
		for now := from; now.Before(from.Add(time.Hour)); now = now.Add(SlowPollInterval) {
			pod := podIn(state, "new", now)
			pod.Spec.Containers = []v1.Container{{Name: "c", Image: "web:2"}}
			s := snapshotOf(2, pod, now)
			s.downloads = downloads
			verdict = trial.observe(s, Progress{})
		}
		return verdict
	}
	newTrial := func() *Trial {
		edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:2", "", ""))}
		return begin(edit, nil, "", snapshotOf(1, podIn("ready", "old", epoch), epoch))
	}
	arriving := control.Download{Image: "docker.io/library/web:2", BytesPerSecond: 1}

	for name, tc := range map[string]struct {
		download control.Download
		want     Verdict
	}{
		"bytes arrive":  {arriving, Pending},
		"stalled":       {control.Download{Image: "web:2"}, Failed},
		"another image": {control.Download{Image: "web:3", BytesPerSecond: 1}, Failed},
	} {
		if got := observe(newTrial(), epoch, "creating", tc.download); got != tc.want {
			t.Errorf("%s: got the verdict %v, want %v", name, got, tc.want)
		}
	}

	trial := newTrial()
	if got := observe(trial, epoch, "no-image"); got != Failed {
		t.Errorf("without the registry: got the verdict %v, want %v", got, Failed)
	}
	if got := observe(trial, epoch.Add(time.Hour), "no-image", arriving); got != Pending {
		t.Errorf("once the registry is back: got the verdict %v, want %v", got, Pending)
	}
}

func TestEditNeedsOnlyMountedImageVolumes(t *testing.T) {
	const volume = "volumes: [{name: v, image: {reference: data}}]"
	for name, tc := range map[string]struct {
		after string
		want  int
	}{
		"mounted": {web("web:2", mount, volume), 2},
		"unused":  {web("web:2", "", volume), 1},
	} {
		edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, tc.after)}
		if got := len(edit.Images()); got != tc.want {
			t.Errorf("%s: the edit needs %d images, want %d", name, got, tc.want)
		}
	}
}
