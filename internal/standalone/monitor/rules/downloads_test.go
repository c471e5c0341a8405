package rules

import (
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

func TestDownloadIsNoProblem(t *testing.T) {
	overdue := deployment(`conditions: [{type: Progressing, status: "False", message: timed out}]`)
	for _, waiting := range []string{"ContainerCreating", "ImagePullBackOff"} {
		in := input(t, overdue, replicaSet, pod("web-1-a", "labels: {app: web}, "+ofWeb, unready("11:00")+", "+container("state: {waiting: {reason: "+waiting+"}}")))

		in.Downloads = control.Downloads{{Image: "reg.example/app:1", TotalBytes: 9, BytesPerSecond: 1}}
		expect(t, in)

		in.Downloads[0].BytesPerSecond = 0
		if problems := Evaluate(in); len(problems) != 1 || !problems[0].IsError() {
			t.Errorf("%s, and the download has stalled: got %v, want one error", waiting, problems)
		}
	}
}

func TestRegistryWithoutResponse(t *testing.T) {
	const (
		image   = "reg.example/app:1"
		warning = ": the registry has not responded: waiting for image " + image
	)
	inState := func(state string) Input {
		in := input(t, pod("p", "", container("state: {"+state+"}")))
		in.Downloads = control.Downloads{{Image: image, Started: in.Now.Add(-registryGrace), Applications: []string{"shop"}}}
		return in
	}

	in := inState("waiting: {reason: ContainerCreating}")
	expect(t, in, "warning ImagePullFailed Pod ns/p"+warning)
	in.LoadedImages = []string{"reg.example/app:2", "reg.example/other:1"}
	expect(t, in, "warning ImagePullFailed Pod ns/p"+warning+" (the node has loaded reg.example/app:2)")
	in.Downloads = append(in.Downloads, control.Download{Image: image, TotalBytes: 9})
	expect(t, in)
	in.Downloads = control.Downloads{{Image: image, Started: in.Now.Add(time.Second - registryGrace)}}
	expect(t, in)

	in = inState("waiting: {reason: ErrImagePull, message: i/o timeout}")
	in.LoadedImages = []string{"reg.example/app:2"}
	expect(t, in, "error ImagePullFailed Pod ns/p: the registry does not respond: cannot pull image "+image+" (the node has loaded reg.example/app:2)")

	in = inState("running: {}")
	expect(t, in)
	in.Applications = []control.Application{{Name: "shop", State: appstatus.Checking}}
	expect(t, in, "warning ImagePullFailed Application shop"+warning)
}
