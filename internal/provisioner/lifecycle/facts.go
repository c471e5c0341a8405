package lifecycle

import (
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// Facts are the inputs of [Decide] for one host path.
type Facts struct {
	// DueAt is the time of the change or poll that these facts were gathered for.
	DueAt time.Time
	// Path is the host path of an entry in a discovery directory, and Entry is the volume that it
	// leads to.
	Path  string
	Entry diskprobe.Entry
	// Record is the PV's record. Without a PV, it is the record that matches the entry's identity. It is
	// zero for a new volume.
	Record Record
	// Findings is nil until a Probe or Recheck step has been executed.
	Findings *diskprobe.Findings

	// The configuration that applies. StorageClass is nil if it does not exist.
	Node         Node
	ClassName    string
	Class        settings.Class
	StorageClass *storagev1.StorageClass

	// PV is nil if the volume has no PersistentVolume.
	PV *v1.PersistentVolume
	// PVName is the name that the volume's PV would get. It is set only if there is no PV.
	PVName string
	// Claim is the claim of PV or, without a PV, the claim that is entitled to the volume's data. It is
	// nil if there is no such claim, or if it was not read.
	Claim *v1.PersistentVolumeClaim
	// WipeRequested is set if an operator has requested the wipe of this entry.
	WipeRequested bool

	Provenance
	Sharing
	Absence
}

// Provenance is what is known about the PV, if there is one.
type Provenance struct {
	// History is the record that the PV is checked against; see [Stale].
	History Record
	// Inherited is set if the PV was created for an earlier Node of the same name.
	Inherited bool
	// Retired is set if the PV's own class no longer covers its path.
	Retired bool
	// OldHostname is set if the PV selects a hostname label that the node no longer has.
	OldHostname bool
	// LabelChanges are the labels that an unbound PV must change to follow its Node and its class; see
	// [localpv.LabelChanges].
	LabelChanges map[string]*string
	// JustBound is set if the PV was claimed too recently for a pod to have used it and left.
	JustBound bool
	// PatchDenied is set if RBAC does not permit changing the PV.
	PatchDenied bool
}

// Sharing is what else uses the volume's storage, or may have used it.
type Sharing struct {
	// Usage is set if there is a PV or a wipe is due. It is at least as recent as Facts.Findings.
	Usage diskprobe.Usage
	// CheckErr is the error that prevented Usage or a Recheck step.
	CheckErr error
	// Conflicts are the other entries and PVs of the same storage.
	Conflicts []Conflict
	// ConflictsErr is set if Conflicts may be incomplete, because a path could not be resolved.
	ConflictsErr error
	// Lookalike is the last path of a recorded volume that may contain data, and that this new entry
	// cannot be distinguished from.
	Lookalike string
	// Unaccounted names a PV with a claim's data whose disk is not at its path, and may be this entry.
	Unaccounted string
	// Owners are the PVs of other nodes whose data the volume may have. They are set along with Facts.Findings, if
	// there is no PV and [Facts.HasUnknownData].
	Owners []Owner
	// WasExposed is set if the volume of a PV was [Exposed] to another PV's claim.
	WasExposed bool
	// SharedRetained is set if, in addition, that claim's data is to be retained.
	SharedRetained bool
}

// Absence is what matters while the path does not lead to the recorded volume.
type Absence struct {
	// ProblemAge is how long the path has led to the entry, or to its error.
	ProblemAge time.Duration
	// OriginalAttached is set if the entry has replaced a volume that is still present elsewhere.
	OriginalAttached bool
	// OriginalPath is the other entry that leads to the recorded volume, or to its address, if there is one.
	OriginalPath string
	// ReplacementBlank is set once a Verify step has succeeded.
	ReplacementBlank bool
}

// A Conflict is another entry or PV whose storage overlaps the volume's.
type Conflict struct {
	Path string
	// PV is nil if none is known on this node.
	PV *v1.PersistentVolume
	// Pool indicates that Path is a pool of directory volumes.
	Pool bool
	// Ambiguous indicates that it is unknown whether Path is the same disk.
	Ambiguous bool
}

func (c Conflict) String() string {
	switch {
	case c.Pool:
		return fmt.Sprintf("shares its storage with the directory volumes in %q", c.Path)
	case c.Ambiguous:
		return fmt.Sprintf("has the same serial number as %q, and may be the same disk; remove one of the two entries", c.Path)
	case c.PV == nil:
		return fmt.Sprintf("shares its storage with %q", c.Path)
	}
	return fmt.Sprintf("shares its storage with PersistentVolume %s at %q", c.PV.Name, c.Path)
}

// record returns f.Record updated with the current entry and class.
func (f Facts) record() Record {
	r := f.Record
	if r.Path != f.Path {
		r.Checkpoint = cleaner.Checkpoint{} // The volume may have been written to while it moved.
	}
	r.Path = f.Path
	r.Class = f.Class
	if f.Entry.Err == nil && r.Identity.Compare(f.Entry.Identity) == diskprobe.Same {
		r.Identity = f.Entry.Identity
	}
	return r
}

// recorded reports whether the volume has been seen before.
func (f Facts) recorded() bool { return f.Record.Phase != "" }

// claimed reports whether a claim has or had the PV.
func (f Facts) claimed() bool { return localpv.ClaimUID(f.PV) != "" }

// claimedElsewhere reports whether a claim has or had the volume through another PV.
func (f Facts) claimedElsewhere() bool {
	isClaimed := func(c Conflict) bool { return c.PV != nil && !localpv.Unbound(c.PV) }
	return f.WasExposed || slices.ContainsFunc(f.Conflicts, isClaimed)
}

// writtenWhileIdle reports whether a volume that is new or clean was written to. It needs Findings.
func (f Facts) writtenWhileIdle() bool {
	isIdle := !f.recorded() || f.Record.Phase == PhaseClean
	return isIdle && wasWritten(f, f.Findings.Hazards)
}

// looksUntouched reports whether the volume is empty, or as its last wipe left it. It needs Findings.
func (f Facts) looksUntouched() bool {
	return f.Findings.Empty || f.Entry.Kind == diskprobe.Block && f.Record.Proof.matches(f.Findings, f.Class.VolumeMode)
}

// isUnwritable reports whether the volume is read-only although its claim may write to it.
func (f Facts) isUnwritable() bool {
	modes := []v1.PersistentVolumeAccessMode{f.Class.AccessMode}
	if f.PV != nil {
		modes = f.PV.Spec.AccessModes
	}
	isForReaders := slices.Equal(modes, []v1.PersistentVolumeAccessMode{v1.ReadOnlyMany})
	return f.Entry.ReadOnly && !isForReaders
}

// unwritable is the status of a volume for which isUnwritable is true.
const unwritable = "is read-only; if the kernel's log has errors of the disk, stop its pods, and then unmount, repair and mount it; " +
	"otherwise make it writable, unless it is meant for a class with accessMode ReadOnlyMany"

// hazards returns the reasons against both an offer and a wipe, or nil. It needs Findings.
func (f Facts) hazards() error { return f.Findings.Check(f.Class.Allow) }

// onSystemDisk reports whether one of the hazards is the operating system.
func (f Facts) onSystemDisk() bool {
	return slices.ContainsFunc(f.Findings.Hazards, func(h diskprobe.Hazard) bool {
		return h.Kind == diskprobe.SystemDisk && !slices.Contains(f.Class.Allow, h.Kind)
	})
}
