package offsite

import (
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// modeNone is the mode that a report shows for a path that backups omit, although it is not excluded.
const modeNone = "none"

// PartOfGap returns the status of a path that backups omit.
func PartOfGap(gap coverage.Gap) Part {
	if gap.Kind == coverage.NoData {
		return Part{Name: gap.Path, Mode: wellknown.BackupExclude}
	}
	return Part{Name: gap.Path, Mode: modeNone, Gap: gap.Kind, Undecided: gap.Annotation}
}

func (p Part) isGap() bool { return p.Gap != "" || p.Undecided != "" }

// withoutSettledGaps returns the parts of a backup, except the gaps that the operator has dealt with since.
func withoutSettledGaps(parts []Part, r Requests) []Part {
	return slices.DeleteFunc(slices.Clone(parts), func(p Part) bool { return p.isGap() && r.settle(p, parts) })
}

// withoutInnerGaps returns the parts of a backup, except the volumes inside another volume that is a gap. The remedy for
// the outer volume usually covers them. If it does not, they appear again.
func withoutInnerGaps(parts []Part) []Part {
	return slices.DeleteFunc(slices.Clone(parts), func(inner Part) bool {
		return inner.isGap() && slices.ContainsFunc(parts, func(outer Part) bool {
			return outer.Gap == coverage.Unannotated && strings.HasPrefix(inner.Name, outer.Name+"/")
		})
	})
}

func gapProblem(p Part) health.Problem {
	problem := health.Problem{Code: health.HostPathNotBackedUp, Severity: health.Warning}
	switch p.Gap {
	case coverage.Disk:
		problem.Message = "this filesystem is mounted inside a directory that is backed up, and scheduled backups omit it"
		problem.Hint = "add its path to backups.hostPaths; or, if it needs no backup, exclude it as a pod's hostPath volume, or with its claim's annotation " +
			wellknown.BackupExcludePaths + "; this warning ends with the next backup at the latest"
	case coverage.File:
		problem.Message = "this hostPath volume is a single file, and scheduled backups include only directories"
		problem.Hint = shellword.Remedyf("add its directory to backups.hostPaths, or give the pod's template or its HelmChart the annotation %s: exclude if it needs no backup", p.Undecided)
	default:
		problem.Message = "the last scheduled backup omitted this hostPath volume, to which a pod could write"
		problem.Hint = shellword.Remedyf("give the pod's template or its HelmChart the annotation %[1]s: consistent, or %[1]s: exclude if it needs no backup", p.Undecided)
	}
	return problem
}

// Requests are the present choices for the paths of the host, which may be newer than the last backup.
type Requests struct {
	// Volumes are the hostPath volumes of all pods and workloads, and HostPaths is the setting backups.hostPaths.
	Volumes   []hostvolume.Volume
	HostPaths []string
}

// settle reports whether a gap of the last backup needs no warning any more. parts are all parts of that backup. It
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
			return gap.Gap != coverage.File
		}
		// A directory that the last backup has read does not cover the gap, which is on another filesystem or excluded.
		wasRead := slices.ContainsFunc(parts, func(p Part) bool { return p.Name == dir && !p.isGap() && p.Mode != wellknown.BackupExclude })
		return gap.Gap != coverage.Disk && !wasRead && strings.HasPrefix(gap.Name, dir+"/")
	})
}
