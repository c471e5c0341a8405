package datacheck

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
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
func (s Stop) DataOf(ctx context.Context, workloads ...manifest.Document) datastate.Found {
	data := datastate.Found{}
	for _, d := range workloads {
		for _, m := range rollout.MountsOf(d) {
			if !m.WritesData() || !s.volumes.isBound(m.Location) {
				continue
			}
			// A running pod keeps its directory when that is renamed. Without a pod, the directory may never have existed.
			found := s.volumes.inspect(ctx, m.Location)
			hasData := !found.isEmpty() || (found == absent && s.Before.HasReadyPod(d.Key))
			if hasData && !s.volumes.checker.isInMemory(ctx, m.Location) {
				data[m.Location] = 0
				if found == filledDir {
					data[m.Location] = s.volumes.countEntries(ctx, m.Location)
				}
			}
		}
	}
	return data
}

// Gone returns the watched locations that have no data any more. It may wait for a dead mount.
func (c *Checker) Gone(ctx context.Context, table datastate.Table) ([]datastate.Gone, error) {
	data := table.Watched()
	if len(data) == 0 {
		return nil, nil
	}
	volumes, err := c.readVolumes(ctx, nil)
	if err != nil {
		return nil, err
	}

	var gone []datastate.Gone
	for _, l := range data {
		// The record may be of a release that took more paths for data, or made without knowing the root directory.
		if name, isOnHost := l.HostPath(); isOnHost && !pathclass.OnNode(name, c.RootDir).IsData() {
			continue
		}
		if !volumes.isBound(l) {
			gone = append(gone, datastate.Gone{Data: l, Erased: true})
		} else if found := volumes.inspect(ctx, l); found.isEmpty() {
			gone = append(gone, datastate.Gone{Data: l, Erased: found == emptyDir, Disk: volumes.missingDisk(l)})
		}
	}
	return gone, ctx.Err() // After the end of ctx, every directory looks as if it might have data.
}

// missingDisk returns the missing disk of a location, or nil.
func (s *volumeView) missingDisk(l poddata.Location) *presence.MissingDiskError {
	if dir, ok := s.dirs.Resolve(l).HostPath(); ok && s.checker.MissingDisk != nil {
		return s.checker.MissingDisk(dir)
	}
	return nil
}

// MovedWhileDown returns those of [History.Down] whose data an edit moves.
func (h History) MovedWhileDown(e rollout.Edit) []manifest.Key {
	return filter(h.Down, func(key manifest.Key) bool {
		before, _ := rollout.Find(e.Before, key)
		after, _ := rollout.Find(e.After, key)
		kept := rollout.MountsOf(after)
		return slices.ContainsFunc(rollout.MountsOf(before), func(m poddata.Mount) bool {
			return m.WritesData() && !slices.ContainsFunc(kept, func(k poddata.Mount) bool { return k.Location == m.Location })
		})
	})
}

// DescribeMissing returns the message and the remedy for the result of [datastate.Table.Missing].
func (h History) DescribeMissing(missing []datastate.Gone) (message string, remedy shellword.Remedy) {
	var facts []string
	for _, g := range missing {
		if g.Disk != nil { // No remedy may invite the owner to give up data that is only out of reach.
			return g.Disk.Cause(), g.Disk.Remedy()
		}
		facts = append(facts, g.String())
	}
	since := "since the stop, "
	if len(h.Down) > 0 {
		since = "since the node was stopped, "
	}
	return since + strings.Join(facts, ", and "),
		"correct the files so that they name the data's new location, or move the data back; " + WithoutDataRemedy(h.Application)
}

// DescribeEmptied returns the message and the remedy for a start on an emptied directory.
func DescribeEmptied(workload manifest.Key, data poddata.Location) (message string, remedy shellword.Remedy) {
	return fmt.Sprintf("%s has started on %s, which was emptied while it was stopped", workload, data),
		"if you have moved the data, save what the pods have written since, and correct the files so that they name its new location; " +
			"otherwise nothing is needed, and this warning ends once the application has worked for a day"
}
