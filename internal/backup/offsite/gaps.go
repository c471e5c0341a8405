package offsite

import (
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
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

func gapProblem(p Part) health.Problem {
	problem := health.Problem{Code: health.HostPathNotBackedUp, Severity: health.Warning}
	switch p.Gap {
	case coverage.Disk:
		problem.Message = "this filesystem is mounted inside a directory that is backed up, and scheduled backups omit it"
		problem.Hint = "add its path to backups.hostPaths; or, if it needs no backup, exclude it as a pod's hostPath volume, or with its claim's annotation " +
			wellknown.BackupExcludePaths
	case coverage.File:
		problem.Message = "this hostPath volume is a single file, and scheduled backups include only directories"
		problem.Hint = fmt.Sprintf("add its directory to backups.hostPaths, or give the pod's template the annotation %s: exclude if it needs no backup", p.Undecided)
	default:
		problem.Message = "the last scheduled backup omitted this hostPath volume, to which a pod could write"
		problem.Hint = fmt.Sprintf("give the pod's template the annotation %[1]s: consistent, or %[1]s: exclude if it needs no backup", p.Undecided)
	}
	problem.Hint += "; the next backup then ends this warning"
	return problem
}
