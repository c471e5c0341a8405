package offsite

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// Copies has the times at which commands have last copied volumes to files, by a claim's UID or a host directory's path.
type Copies map[string]time.Time

func copiesFile(in *instance.Instance) string { return filepath.Join(in.BackupsDir(), "copies.json") }

// LoadCopies returns what RecordCopies has recorded.
func LoadCopies(in *instance.Instance) Copies {
	copies := Copies{}
	if !load(copiesFile(in), &copies) || copies == nil {
		return Copies{}
	}
	return copies
}

// RecordCopies notes that a backup or an export has copied volumes. It ignores failures, which cost only
// a needless warning.
func RecordCopies(in *instance.Instance, volumes []*claimdata.Volume, now time.Time) {
	if len(volumes) == 0 {
		return
	}
	copies := LoadCopies(in)
	// A host directory stays on record, because it stays included once a backup has its data.
	maps.DeleteFunc(copies, func(key string, at time.Time) bool { return !filepath.IsAbs(key) && now.Sub(at).Abs() > Week })
	for _, v := range volumes {
		if !filepath.IsAbs(v.Claim) || v.Length > 0 {
			copies[cmp.Or(string(v.ClaimUID), v.Claim)] = now
		}
	}
	_ = save(copiesFile(in), copies)
}

// BackedUpDirectories returns the host directories of which a backup file or the last run to a repository has data.
func BackedUpDirectories(in *instance.Instance, repository string) sets.Set[string] {
	dirs := sets.KeySet(LoadCopies(in))
	for _, p := range LoadStatus(in, repository).Parts {
		if !p.Time.IsZero() && !p.New {
			dirs.Insert(p.Name)
		}
	}
	return dirs
}

// needsBackup reports whether a claim has data that is meant to last.
func needsBackup(claim *v1.PersistentVolumeClaim) bool {
	isExcluded := claim.Annotations[wellknown.Backup] == wellknown.BackupExclude
	return claim.Status.Phase == v1.ClaimBound && !isExcluded && !lifecycle.Ephemeral(claim)
}

func nameOf(claim *v1.PersistentVolumeClaim) string { return claim.Namespace + "/" + claim.Name }

// Data is what the pods of a node have stored.
type Data struct {
	Claims []*v1.PersistentVolumeClaim
	Usage  []v1alpha1.VolumeMetrics
	// Directories are the host directories that pods have used for a day.
	Directories []string
	// HasOwnData reports whether one of them has files that no claim has. It is called only for those without a recent copy.
	HasOwnData func(dir string) bool
}

// Unprotected returns the warning of a node without scheduled backups, whose volumes have had data for a
// day and have not been copied for a week. copies is called only if there is a volume of that age.
func Unprotected(data Data, copies func() Copies, now time.Time) []health.Problem {
	const emptyDirectory = 4096 // bytes
	candidates := slices.DeleteFunc(slices.Clone(data.Claims), func(claim *v1.PersistentVolumeClaim) bool {
		isEmpty := slices.ContainsFunc(data.Usage, func(m v1alpha1.VolumeMetrics) bool {
			isOfClaim := m.Namespace == claim.Namespace && m.Name == claim.Name
			return isOfClaim && m.UsedBytes != nil && *m.UsedBytes <= emptyDirectory
		})
		isNew := now.Sub(claim.CreationTimestamp.Time) < Day
		return !needsBackup(claim) || isEmpty || isNew
	})
	if len(candidates)+len(data.Directories) == 0 {
		return nil
	}

	copied := copies()
	var names []string
	for _, claim := range candidates {
		if now.Sub(copied[string(claim.UID)]).Abs() > Week {
			names = append(names, nameOf(claim))
		}
	}
	for _, dir := range data.Directories {
		if now.Sub(copied[dir]).Abs() > Week && data.HasOwnData(dir) {
			names = append(names, dir)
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
		Message:  "these volumes have had no backup for a week: " + brief.List(names, ", "),
		Hint: `set backups.repository in the node's configuration, or run "holdfast backup --volumes DIR" with a directory on another disk; ` +
			"to end this warning, annotate a claim with " + wellknown.Backup + "=" + wellknown.BackupExclude +
			", give a directory the mode exclude in backups.paths, or set backups.warnIfNone to false",
	}}
}
