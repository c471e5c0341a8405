package offsite

import (
	"maps"
	"path/filepath"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// Copies has the times at which commands have last copied claims to files, by UID.
type Copies map[types.UID]time.Time

func copiesFile(in *instance.Instance) string { return filepath.Join(in.BackupsDir(), "copies.json") }

// LoadCopies returns what RecordCopies has recorded.
func LoadCopies(in *instance.Instance) Copies {
	copies := Copies{}
	if !load(copiesFile(in), &copies) || copies == nil {
		return Copies{}
	}
	return copies
}

// RecordCopies notes that a backup or an export has copied claims. It ignores failures, which cost only
// a needless warning.
func RecordCopies(in *instance.Instance, claims []types.UID, now time.Time) {
	if len(claims) == 0 {
		return
	}
	copies := LoadCopies(in)
	maps.DeleteFunc(copies, func(_ types.UID, at time.Time) bool { return now.Sub(at).Abs() > Week })
	for _, uid := range claims {
		copies[uid] = now
	}
	_ = save(copiesFile(in), copies)
}

// needsBackup reports whether a claim has data that is meant to last.
func needsBackup(claim *v1.PersistentVolumeClaim) bool {
	isExcluded := claim.Annotations[wellknown.Backup] == wellknown.BackupExclude
	return claim.Status.Phase == v1.ClaimBound && !isExcluded && !lifecycle.Ephemeral(claim)
}

func nameOf(claim *v1.PersistentVolumeClaim) string { return claim.Namespace + "/" + claim.Name }

// Unprotected returns the warning of a node without scheduled backups, whose claims have had data for a
// day and have not been copied for a week. copies is called only if there is a claim of that age.
func Unprotected(claims []*v1.PersistentVolumeClaim, usage []v1alpha1.VolumeMetrics, copies func() Copies, now time.Time) []health.Problem {
	const emptyDirectory = 4096 // bytes
	candidates := slices.DeleteFunc(slices.Clone(claims), func(claim *v1.PersistentVolumeClaim) bool {
		isEmpty := slices.ContainsFunc(usage, func(m v1alpha1.VolumeMetrics) bool {
			isOfClaim := m.Namespace == claim.Namespace && m.Name == claim.Name
			return isOfClaim && m.UsedBytes != nil && *m.UsedBytes <= emptyDirectory
		})
		isNew := now.Sub(claim.CreationTimestamp.Time) < Day
		return !needsBackup(claim) || isEmpty || isNew
	})
	if len(candidates) == 0 {
		return nil
	}

	copied := copies()
	var names []string
	for _, claim := range candidates {
		if now.Sub(copied[claim.UID]).Abs() > Week {
			names = append(names, nameOf(claim))
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	return []health.Problem{{
		Code:     health.NoBackup,
		Severity: health.Warning,
		Object:   health.Object{Kind: "Host"},
		Message:  "these claims have had no backup for a week: " + brief.List(names, ", "),
		Hint: `set backups.repository in the node's configuration, or run "holdfast backup --volumes DIR" with a directory on another disk; ` +
			"to end this warning, annotate a claim with " + wellknown.Backup + "=" + wellknown.BackupExclude + ", or set backups.warnIfNone to false",
	}}
}
