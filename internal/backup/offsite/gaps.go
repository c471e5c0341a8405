package offsite

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// ModeNone is the mode that a report shows for a path that backups omit, although it is not excluded.
const ModeNone = "none"

// PartOfGap returns the status of a path that backups omit.
func PartOfGap(gap coverage.Gap) Part {
	return Part{Name: gap.Path, Mode: ModeNone, Gap: gap.Kind, Failure: Failure{Message: gap.Reason, Hint: gap.Hint}}
}

func (p Part) isGap() bool { return p.Gap != "" }

// withoutSettledGaps returns the parts of a backup, without what the operator has dealt with since.
func withoutSettledGaps(parts []Part, r Requests) []Part {
	parts = slices.DeleteFunc(slices.Clone(parts), func(p Part) bool { return p.isGap() && r.settle(p) })
	for i, p := range parts {
		if r.chooses(p.Name) {
			parts[i].Large = 0
		}
	}
	return parts
}

func largeProblem(p Part) health.Problem {
	hint := coverage.ChoiceHint(p.Name)
	if p.UID != "" {
		hint = "annotate the claim with " + wellknown.Backup + "=consistent to go on as before, " +
			"with live to back it up while its pods run, or with exclude if it needs no backup"
	}
	return health.Problem{
		Code: health.BackupLarge, Severity: health.Warning, Hint: hint,
		Message: fmt.Sprintf("it has grown to %sB; backups still include it, and freeze its pods while they copy its changes", units.Size(p.Large)),
	}
}

func gapProblem(p Part) health.Problem {
	// The status may be that of another release, whose reasons no longer apply.
	f := cmp.Or(p.Failure, Failure{Message: "the next backup includes it, or says why it cannot", Hint: `run "holdfast backup --now"`})
	return health.Problem{Code: health.HostPathNotBackedUp, Severity: health.Error, Message: "the last backup is missing it: " + f.Message, Hint: f.Hint}
}

// Requests are the present choices for the paths of the host, which may be newer than the last backup.
type Requests struct {
	// Volumes are the hostPath volumes of all pods and workloads.
	Volumes  []hostvolume.Volume
	Settings nodeconfig.Backups
}

// chooses reports whether the operator has given a mode to a path of the host. It reads no file, because the path may
// be on a server that hangs.
func (r Requests) chooses(path string) bool {
	listed, _ := r.Settings.Paths.Of(path)
	isAnnotated := slices.ContainsFunc(r.Volumes, func(v hostvolume.Volume) bool {
		return v.Path == path && v.Mode != "" && (!v.IsNFS() || v.Mode == wellknown.BackupExclude)
	})
	return listed != "" || isAnnotated || slices.Contains(r.Settings.HostPaths, path)
}

// settle reports whether a gap of the last backup is no problem any more.
func (r Requests) settle(gap Part) bool {
	needsNoPod := gap.Gap == coverage.Disk || gap.Gap == coverage.Library
	isUsed := needsNoPod || slices.ContainsFunc(r.Volumes, func(v hostvolume.Volume) bool { return v.Path == gap.Name })
	return !isUsed || r.chooses(gap.Name)
}
