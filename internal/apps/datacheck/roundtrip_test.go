package datacheck

import (
	"path"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/test/harness/apptest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestRoundTripsHoldNothing is the part of test/e2e's TestRoundTrips that needs no node.
func TestRoundTripsHoldNothing(t *testing.T) {
	for name, text := range apptest.HostApps(t, "/HOST", "/dev/ttyUSB0") {
		t.Run(name, func(t *testing.T) {
			n := newDataNode(t, text)
			// 0.10.0 took more paths for data, so its record may have any of them.
			var ofOldRelease []poddata.Location
			for _, m := range rollout.MountsOf(n.applied...) {
				source := m.Volume.HostPath
				if source == nil {
					continue
				}
				class, isOwners := hostvolume.ClassOf(source), strings.HasPrefix(m.Path, apptest.HostDataDir)
				if class.NeedsBackup() != isOwners || (isOwners && !m.WritesData()) {
					t.Errorf("%s has the class %s, and is guarded: %t", source.Path, class, m.WritesData())
				}
				if !class.IsData() {
					ofOldRelease = append(ofOldRelease, poddata.HostPath(path.Join(source.Path, m.SubPath)))
				}
			}

			stop, err := n.checker.PrepareStop(t.Context())
			testkit.Must(t, err)
			recorded := stoppedWith(ofOldRelease...).Stop(stop.DataOf(t.Context(), n.applied...))
			if gone, err := n.checker.Gone(t.Context(), recorded); err != nil || len(gone) > 0 {
				t.Errorf("after a stop, this data is gone: %v (%v)", gone, err)
			}
			if got := n.outcome(n.check(History{Table: recorded}, text)); got != "applied" {
				t.Errorf("the unchanged files are %s", got)
			}

			n.shell("find . -mindepth 1 -delete")
			gone, err := n.checker.Gone(t.Context(), recorded)
			if hasData := strings.Contains(text, apptest.HostDataDir); err != nil || (len(gone) > 0) != hasData {
				t.Errorf("after the owner's data was removed, this data is gone: %v (%v)", gone, err)
			}
		})
	}
}
