package datacheck

import (
	"context"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
)

// A Stop finds out where workloads have data once they have stopped. It has read the API before that, because
// "holdfast down" stops the API first.
type Stop struct {
	// Before has the workloads while they still ran.
	Before  *rollout.Snapshot
	volumes *volumeView
}

// PrepareStop returns a Stop. It must be called while the workloads still run.
func (c *Checker) PrepareStop(ctx context.Context) (Stop, error) {
	before, err := c.Cluster.Snapshot(ctx)
	if err != nil {
		return Stop{}, err
	}
	volumes, err := c.readVolumes(ctx, nil)
	return Stop{Before: before, volumes: volumes}, err
}

// StopWithoutAPI returns a Stop that finds no data in claims, because only the API has their directories.
func StopWithoutAPI() Stop {
	return Stop{Before: &rollout.Snapshot{}, volumes: &volumeView{checker: &Checker{}}}
}

// DataOf returns where stopped workloads have data. It may wait for a dead mount.
func (s Stop) DataOf(ctx context.Context, workloads ...manifest.Document) (data []poddata.Location) {
	for _, d := range workloads {
		for _, m := range rollout.MountsOf(d) {
			if !m.WritesData() || !s.volumes.isBound(m.Location) {
				continue
			}
			// A running pod keeps its directory when that is renamed. Without a pod, the directory may never have existed.
			found := s.volumes.inspect(ctx, m.Location)
			hasData := !found.isEmpty() || (found == absent && s.Before.HasReadyPod(d.Key))
			if hasData && !s.volumes.checker.isInMemory(ctx, m.Location) {
				data = append(data, m.Location)
			}
		}
	}
	return data
}

// Gone is data that is no longer at its location.
type Gone struct {
	Data poddata.Location
	// Erased is set for a directory that is empty, or a claim that has been deleted. Otherwise the path does not exist.
	Erased bool
	// Guarded is for the caller to set, if the kubelet would report the absence itself and start no pod.
	Guarded bool
}

func (g Gone) String() string {
	if g.Erased {
		return fmt.Sprint(g.Data, " has been emptied or deleted")
	}
	return fmt.Sprint(g.Data, " no longer exists")
}

// Gone returns those results of [Stop.DataOf] that have no data any more. visible is the result of [Stop.Visible].
// Gone may wait for a dead mount.
func (c *Checker) Gone(ctx context.Context, data []poddata.Location, visible ...poddata.Location) ([]Gone, error) {
	if len(data) == 0 {
		return nil, nil
	}
	volumes, err := c.readVolumes(ctx, nil)
	if err != nil {
		return nil, err
	}
	volumes.hadVisible = visible

	var gone []Gone
	for _, l := range data {
		// The record may be of a release that took more paths for data, or made without knowing the root directory.
		if name, isOnHost := l.HostPath(); isOnHost && !pathclass.OnNode(name, c.RootDir).IsData() {
			continue
		}
		if !volumes.isBound(l) {
			gone = append(gone, Gone{Data: l, Erased: true})
		} else if found := volumes.inspect(ctx, l); found.isEmpty() {
			gone = append(gone, Gone{Data: l, Erased: found == emptyDir})
		}
	}
	return gone, nil
}
