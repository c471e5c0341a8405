package offsite

import (
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
)

// fullReadThreshold is the size in bytes above which reading all of a volume is worth a warning. A slow disk
// or network needs about a second for it.
const fullReadThreshold = 32 << 20

// FullReadHint returns the remedy for a claim or a host directory that each run reads whole.
func FullReadHint(isClaim bool) shellword.Remedy {
	annotate := "give it the mode live in backups.paths"
	if isClaim {
		annotate = "annotate the claim with " + wellknown.Backup + "=" + wellknown.BackupLive
	}
	return shellword.Remedyf("if it contains no database, %s, so that backups read only changed files and freeze nothing; "+
		"otherwise move it to ext4, XFS, btrfs or ZFS", annotate)
}

func fullReadProblem(p Part) health.Problem {
	return health.Problem{
		Code:     health.BackupNotIncremental,
		Severity: health.Warning,
		Message: fmt.Sprintf("each backup freezes its pods and reads all %sB of it, because the timestamps of its filesystem may not show every change",
			units.Size(p.FullRead)),
		Hint: FullReadHint(p.UID != "") + "; the next backup then ends this warning",
	}
}
