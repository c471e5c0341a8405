package datastate

import (
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// Gone is a watched location that no longer has its data.
type Gone struct {
	Data poddata.Location
	// Erased is set for a directory that is empty, or a claim that has been deleted. Otherwise the path does not exist.
	Erased bool
	// Disk is set if the data is only out of reach, because its disk is missing.
	Disk *presence.MissingDiskError
}

func (g Gone) String() string {
	if g.Erased {
		return fmt.Sprint(g.Data, " has been emptied or deleted")
	}
	return fmt.Sprint(g.Data, " no longer exists")
}

// Concerning returns the part of gone that some workloads mount.
func Concerning(workloads []manifest.Document, gone []Gone) []Gone {
	mounted := mountedBy(workloads...)
	return slices.DeleteFunc(slices.Clone(gone), func(g Gone) bool { return !mounted.Has(g.Data) })
}

// A Start is the start of some or all workloads of an application.
type Start struct {
	// Workloads start, and Stopped stay stopped. The data that only the latter mount is checked at their own start. Data
	// that neither mounts may be that of a chart whose objects are not known yet.
	Workloads, Stopped []manifest.Document
	// Gone is the result of the last search for the watched locations.
	Gone []Gone
	// MayBeEdited is set if the files have a change that is not applied, or cannot be read.
	MayBeEdited bool
	// HasPods is set if the workloads have kept their pods, as they do through "holdfast down".
	HasPods bool
}

// podsWaitFor reports whether the kubelet starts none of the existing pods without some data, and reports the cause
// itself. It does so for the directory of a claim, and for the disk that is recorded for a pod's own volume. The
// workloads of a chart may not be known yet, and are then assumed to mount the recorded volume.
func (s Start) podsWaitFor(g Gone) bool {
	var volumes []string
	for _, m := range rollout.MountsOf(slices.Concat(s.Workloads, s.Stopped)...) {
		if m.Location == g.Data && m.Volume.HostPath != nil {
			volumes = append(volumes, path.Clean(m.Volume.HostPath.Path))
		}
	}
	_, _, isClaim := g.Data.Claim()
	isDiskAwaited := g.Disk != nil && g.Disk.Waits && (len(volumes) == 0 || slices.Contains(volumes, g.Disk.Dir()))
	return s.HasPods && (isClaim || isDiskAwaited)
}

// Missing returns the data without which workloads must not start. To erase data is how owners start over, so that
// counts as a move only while the files may have an edit, or once it has caused a hold.
func (t Table) Missing(s Start) []Gone {
	deferred := mountedBy(s.Stopped...).Difference(mountedBy(s.Workloads...))
	return slices.DeleteFunc(slices.Clone(s.Gone), func(g Gone) bool {
		mayBeMoved := s.MayBeEdited || t[g.Data].State == Missed
		return !t[g.Data].IsWatched() || deferred.Has(g.Data) || ((g.Erased || s.podsWaitFor(g)) && !mayBeMoved)
	})
}

// Hold returns the table once the application is held for the result of Missing.
func (t Table) Hold(missing []Gone) Table {
	var locations []poddata.Location
	for _, g := range missing {
		locations = append(locations, g.Data)
	}
	return t.after(miss{}, locations)
}

// Start returns the table after a start for which no data is missing. Each emptied directory gets a warning. A claim
// gets none, because its deletion is the usual way to start over.
func (t Table) Start(s Start, now time.Time) Table {
	for _, g := range s.Gone {
		_, isOnHost := g.Data.HostPath()
		user, isUsed := UserOf(s.Workloads, g.Data)
		if isUsed && isOnHost && g.Erased && g.Disk == nil && t[g.Data].IsWatched() {
			t = t.after(warn{Warning{Workload: user, Since: now}}, []poddata.Location{g.Data})
		}
	}
	return t.ReleaseIf(mountedBy(s.Workloads...).Difference(mountedBy(s.Stopped...)).Has)
}
