package offsite

import (
	"cmp"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// ModeNone is the mode that a report shows for a path that backups omit, although it is not excluded.
const ModeNone = "none"

// PartOfGap returns the status of a path that backups omit.
func PartOfGap(gap coverage.Gap) Part {
	return Part{Name: gap.Path, Mode: ModeNone, Gap: gap.Kind, Failure: Failure{Message: gap.Reason, Hint: gap.Hint}}
}

func (p Part) isGap() bool { return p.Gap != "" }

// withoutSettledGaps returns the parts of a backup, except the gaps that the operator has dealt with since.
func withoutSettledGaps(parts []Part, r Requests) []Part {
	return slices.DeleteFunc(slices.Clone(parts), func(p Part) bool { return p.isGap() && r.settle(p, parts) })
}

func gapProblem(p Part) health.Problem {
	// The status may be that of another release, whose reasons no longer apply.
	f := cmp.Or(p.Failure, Failure{Message: "the next backup includes it, or says why it cannot", Hint: `run "holdfast backup --now"`})
	return health.Problem{Code: health.HostPathNotBackedUp, Severity: health.Error, Message: "the last backup is missing it: " + f.Message, Hint: f.Hint}
}

// Requests are the present choices for the paths of the host, which may be newer than the last backup.
type Requests struct {
	// Volumes are the hostPath volumes of all pods and workloads, and HostPaths is the setting backups.hostPaths.
	Volumes   []hostvolume.Volume
	HostPaths []string
}

// settle reports whether a gap of the last backup is no problem any more. parts are all parts of that backup. It
// reads no file, because a path may be on a server that hangs.
func (r Requests) settle(gap Part, parts []Part) bool {
	included := slices.Clone(r.HostPaths)
	isUsed := gap.Gap == coverage.Disk // a mount needs no pod
	for _, v := range r.Volumes {
		isUsed = isUsed || v.Path == gap.Name
		switch {
		case v.Mode == wellknown.BackupExclude && v.Path == gap.Name:
			return true
		case v.Mode != wellknown.BackupExclude && v.Mode != "":
			included = append(included, v.Path)
		}
	}

	return !isUsed || slices.ContainsFunc(included, func(dir string) bool {
		if dir == gap.Name {
			return gap.Gap != coverage.File && gap.Gap != coverage.NFS
		}
		// A directory that the last backup has read does not cover the gap, which is on another filesystem or excluded.
		wasRead := slices.ContainsFunc(parts, func(p Part) bool { return p.Name == dir && !p.isGap() && p.Mode != wellknown.BackupExclude })
		return gap.Gap != coverage.Disk && !wasRead && fspath.Below(gap.Name, dir)
	})
}
