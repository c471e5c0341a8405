package coverage

import (
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// MaxUnaskedBytes is the size up to which a directory is backed up without a choice of the operator, or a warning.
const MaxUnaskedBytes = 10 << 30

// A GapKind says why a backup omits a path.
type GapKind string

// The kinds of gaps. Their values are in the status of scheduled backups.
const (
	// Large is a new host directory that exceeds MaxUnaskedBytes.
	Large GapKind = "large"
	// Library is a directory without manifests in the manifest directory that exceeds MaxUnaskedBytes.
	Library GapKind = "library"
	// Disk is a filesystem that is mounted inside a target.
	Disk GapKind = "disk"
	// NFS is an export that a pod mounts without a claim.
	NFS GapKind = "nfs"
	// Image is a VOLUME of an image, at which no volume is mounted.
	Image GapKind = "image"
)

// A Gap is a path that a backup omits, although the operator has not excluded it. The backup is incomplete.
type Gap struct {
	Path   string
	Kind   GapKind
	Reason string
	Hint   shellword.Remedy
}

// Omission describes the gap for the index of a backup.
func (g Gap) Omission() claimdata.Omission {
	if g.Kind == NFS || g.Kind == Image {
		return claimdata.Omission{Path: g.Path, Reason: g.Reason, Missing: true}
	}
	return claimdata.Omission{Claim: g.Path, Reason: g.Reason, Missing: true}
}

// ClaimHint is the remedy for a claim whose storage no backup can read.
func ClaimHint() shellword.Remedy {
	return "back it up by other means, and annotate the claim with " + wellknown.Backup + "=" + wellknown.BackupExclude +
		"; or move the data to a directory volume"
}

// SizeGap returns a gap if a surveyed target must wait for the operator's choice. It goes by the apparent size,
// because a backup reads holes too, and a share may report no allocated blocks.
func (t Target) SizeGap() (Gap, bool) {
	if !t.isNew || t.Length <= MaxUnaskedBytes {
		return Gap{}, false
	}
	return SizeGap(t.Path, Large, t.Length), true
}

// SizeGap returns the gap for a path that has at least some bytes, which exceed MaxUnaskedBytes.
func SizeGap(path string, kind GapKind, bytes int64) Gap {
	return Gap{
		Path: path, Kind: kind, Hint: ChoiceHint(path),
		Reason: fmt.Sprintf("it has %sB, and a directory of more than %sB is backed up only if you choose that", units.Size(bytes), units.Size(int64(MaxUnaskedBytes))),
	}
}

// ChoiceHint says how to choose the mode of a path of the host.
func ChoiceHint(path string) shellword.Remedy {
	return shellword.Remedyf("give %s a mode in backups.paths of the node's configuration: "+
		"live to back it up while its pods run, consistent for a database, or exclude if it needs no backup", path)
}

// IsLarge reports whether a surveyed target with the default mode exceeds MaxUnaskedBytes.
func (t Target) IsLarge() bool { return !t.IsChosen() && t.Length > MaxUnaskedBytes }

// ExclusionHint returns how to exclude a path of the host about which the operator has made no choice, and otherwise "".
func (t Target) ExclusionHint() shellword.Remedy {
	if t.IsChosen() || IsClaim(t.Claim) {
		return ""
	}
	return shellword.Remedyf("if it needs no backup, give %s the mode exclude in backups.paths of the node's configuration", t.Path)
}

// gaps returns the volumes that a backup of the targets neither reads nor excludes, and the paths that need no backup.
func (n Node) gaps(targets []Target) (gaps []Gap, needless []string) {
	seen := sets.New[string]()
	for _, v := range n.Usage.Volumes {
		if v.Mode == wellknown.BackupExclude {
			seen.Insert(v.Path)
		}
	}
	for _, v := range n.Usage.Volumes {
		if seen.Has(v.Path) || n.accountsFor(targets, v.Path) {
			continue
		}
		seen.Insert(v.Path)
		if !v.IsNFS() {
			needless = append(needless, v.Path)
			continue
		}
		gaps = append(gaps, Gap{
			Path: v.Path, Kind: NFS, Reason: "a pod writes to this NFS export, and backups read only the host's directories",
			Hint: n.Usage.userOf(v).exclusionHint(),
		})
	}
	return append(gaps, n.Usage.InImages...), needless
}

// DiskGaps returns the gaps among the mounts that a backup has found inside its targets.
func (c Coverage) DiskGaps(omitted []claimdata.Omission) (gaps []Gap) {
	seen := sets.New(c.Needless...)
	for _, gap := range c.Gaps {
		seen.Insert(gap.Path)
	}
	for _, o := range omitted {
		isDecided := func(t Target) bool { return t.real == o.Path || t.excludes(o.Path) }
		if !o.IsMount || seen.Has(o.Path) || slices.ContainsFunc(c.Targets, isDecided) {
			continue
		}
		seen.Insert(o.Path)
		if _, isDisk := c.host.MountPoint(o.Path); isDisk {
			gaps = append(gaps, Gap{
				Path: o.Path, Kind: Disk, Reason: "this filesystem is mounted inside a volume, and a backup of that volume does not enter it",
				Hint: ChoiceHint(o.Path),
			})
		}
	}
	return gaps
}
