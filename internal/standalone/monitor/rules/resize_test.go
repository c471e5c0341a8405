package rules

import "testing"

func TestStalledResize(t *testing.T) {
	resizing := func(fields string) Input {
		return input(t, pod("p", "", `conditions: [{type: Ready, status: "True"}, {type: PodResizeInProgress, status: "True", `+fields+`}]`))
	}
	expect(t, resizing(""))
	expect(t, resizing("reason: Error, message: in use"), withObject("warning ResizeDeferred: resize deferred: in use", "Pod ns/p"))
}
