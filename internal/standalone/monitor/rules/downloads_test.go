package rules

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestDownloadIsNoProblem(t *testing.T) {
	overdue := deployment(`conditions: [{type: Progressing, status: "False", message: timed out}]`)
	for _, waiting := range []string{"ContainerCreating", "ImagePullBackOff"} {
		in := input(t, overdue, replicaSet, pod("web-1-a", "labels: {app: web}, "+ofWeb, unready("11:00")+", "+container("state: {waiting: {reason: "+waiting+"}}")))

		in.Downloads = control.Downloads{{Image: "reg.example/app:1", BytesPerSecond: 1}}
		expect(t, in)

		in.Downloads[0].BytesPerSecond = 0
		if problems := Evaluate(in); len(problems) != 1 || !problems[0].IsError() {
			t.Errorf("%s, and the download has stalled: got %v, want one error", waiting, problems)
		}
	}
}
