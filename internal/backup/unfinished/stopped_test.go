package unfinished

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestStoppedProblems(t *testing.T) {
	root := t.TempDir()
	good := control.Application{Name: "shop", State: appstatus.Good}
	stopping := control.Application{Name: "shop", State: appstatus.Paused}
	stopped := control.Application{Name: "shop", Stopped: true}
	expect := func(when string, app control.Application, want int) {
		t.Helper()
		if got := StoppedProblems(root, []control.Application{app}); len(got) != want {
			t.Errorf("%s: got %v, want %d problems", when, got, want)
		}
	}

	stop, err := RecordStop(root, "shop")
	testkit.Must(t, err)
	expect("before the stop", good, 0)
	stop.End(false)
	expect("while the pods of a killed restore terminate", stopping, 0)
	expect("after a killed restore", stopped, 1)
	expect("after a start", good, 0)
	expect("after the owner's own stop", stopped, 0)

	stop, err = RecordStop(root, "shop")
	testkit.Must(t, err)
	expect("during a restore", stopped, 0)
	stop.End(true)
	expect("after a complete restore and the owner's own stop", stopped, 0)
}
