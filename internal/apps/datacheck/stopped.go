package datacheck

import (
	"context"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// Stored returns where some workloads have data. They have just been stopped, and before is the state before that.
func (c *Checker) Stored(ctx context.Context, workloads []manifest.Document, before *rollout.Snapshot) ([]poddata.Location, error) {
	if !rollout.HasData(workloads) {
		return nil, nil
	}
	volumes, err := c.readVolumes(ctx, nil)
	if err != nil {
		return nil, err
	}

	var data []poddata.Location
	for _, d := range workloads {
		for _, m := range rollout.MountsOf(d) {
			if !m.WritesData() || !volumes.isBound(m.Location) {
				continue
			}
			// A running pod keeps its directory when that is renamed. Without a pod, the directory may never have existed.
			if found := volumes.inspect(ctx, m.Location); !found.isEmpty() || (found == absent && before.HasReadyPod(d.Key)) {
				data = append(data, m.Location)
			}
		}
	}
	return data, nil
}

// Gone is data that is no longer at its location.
type Gone struct {
	Data poddata.Location
	// Erased is set for a directory that is empty, or a claim that has been deleted. Otherwise the path does not exist.
	Erased bool
}

func (g Gone) String() string {
	if g.Erased {
		return fmt.Sprint(g.Data, " has been emptied or deleted")
	}
	return fmt.Sprint(g.Data, " no longer exists")
}

// Gone returns those results of [Checker.Stored] that have no data any more. It may wait for a dead mount.
func (c *Checker) Gone(ctx context.Context, data []poddata.Location) ([]Gone, error) {
	if len(data) == 0 {
		return nil, nil
	}
	volumes, err := c.readVolumes(ctx, nil)
	if err != nil {
		return nil, err
	}

	var gone []Gone
	for _, l := range data {
		if !volumes.isBound(l) {
			gone = append(gone, Gone{Data: l, Erased: true})
		} else if found := volumes.inspect(ctx, l); found.isEmpty() {
			gone = append(gone, Gone{Data: l, Erased: found == emptyDir})
		}
	}
	return gone, nil
}
