// Package lifecycle is the state machine of a local volume: its persistent record, and the next
// step that follows from the observed facts. All functions are pure; the reconciler gathers the
// facts and executes the steps.
//
// Read record.go for the phases and the transitions between them, and then decide.go. tenancy.go
// decides whose data a volume contains, and which API objects are stale.
package lifecycle

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// A Phase says what may be on a volume. It is written to disk before the step
// that it permits.
//
//	                       claimed         released, Delete
//	(new) ─────► Offered ──────────► Used ─────────────────► Wiping ◄── policy, operator
//	              ▲ │ │                ▲                      │ │ ▲
//	    create PV │ │ │                └── retained, rebound ─┘ │ │ looks untouched
//	              │ │ └── PV went unseen ──► Unsure ────────────│─┘
//	              │ ▼ PV deleted               ▲ PV went unseen ▼ verified
//	             Clean ◄───── PV deleted ──────┴───────────── Wiped
//
// A wipe of a volume that has no PV leads straight to Clean. A volume that is written to while it is
// Clean or Offered becomes Used, with [Record.Preserve] set.
type Phase string

// The phases.
const (
	PhaseClean   Phase = "Clean"   // no PV, and no claim since the last wipe
	PhaseOffered Phase = "Offered" // a PV exists or is being created; no claim was observed
	PhaseUsed    Phase = "Used"    // a claim has used it, and its data must be preserved
	PhaseWiping  Phase = "Wiping"  // its data is to be destroyed, and may be partly destroyed
	PhaseWiped   Phase = "Wiped"   // the wipe is verified; the released PV still exists
	PhaseUnsure  Phase = "Unsure"  // its PV was deleted unobserved: a claim may have used it
)

// A Record is the durable state of one volume. It follows the volume's identity,
// and so outlives its PV and its name.
type Record struct {
	// ID identifies the record. It is empty until the record is first saved.
	ID       string             `json:"id"`
	Phase    Phase              `json:"phase"`
	Identity diskprobe.Identity `json:"identity"`
	// Unproven is set if the device was recognized only by [Recognize] since a claim could use it, or was assigned to a
	// claim although several disks have its identity. It is then wiped only on request.
	Unproven bool `json:"unproven,omitempty"`
	// Path is where the volume was last seen on the host.
	Path string `json:"path"`
	// Class is stored so that the volume can be cleaned after its class is removed.
	Class settings.Class `json:"class"`
	// PV is the name of the volume's PV, empty once that is known to be deleted. PVUID is empty
	// while the PV is being created.
	PV       string    `json:"pv,omitempty"`
	PVUID    types.UID `json:"pvUID,omitempty"`
	ClaimUID types.UID `json:"claimUID,omitempty"`
	// Claim is NAMESPACE/NAME of the claim with ClaimUID. Holdfast 0.2.0 did not record it.
	Claim string `json:"claim,omitempty"`
	// Released is set once that claim's deletion was observed.
	Released bool `json:"released,omitempty"`
	// Ephemeral is set if that claim is a pod's generic ephemeral volume.
	Ephemeral bool `json:"ephemeral,omitempty"`
	// Stamped is set once the PV was observed to name that claim in [localpv.AnnLastClaim].
	Stamped bool `json:"stamped,omitempty"`
	// Retain is set if the last observed reclaim policy was not Delete.
	Retain bool `json:"retain,omitempty"`
	// Job names a cleanup Job that may exist.
	Job string `json:"job,omitempty"`
	// Replaces is the claim's PV on another node, from an operator's assignment until the volume has its own PV. It is
	// stored because it is deleted first. It must not be modified.
	Replaces *v1.PersistentVolume `json:"replaces,omitempty"`
	// Proof describes the last wipe, if no claim was observed since.
	Proof *Proof `json:"proof,omitempty"`

	// Offer describes the volume as it was offered, until a pod is observed on it.
	Offer *Offer `json:"offer,omitempty"`
	// Writes is the device's write counter when it was last known to be unused.
	Writes diskprobe.WriteCounter `json:"writes,omitzero"`
	// Root has the attributes that a wipe restores on the root directory of a mount point.
	Root *diskprobe.RootAttributes `json:"root,omitempty"`
	// Preserve, if set, is the reason why the data must be retained although the PV's reclaim policy
	// is Delete. It is cleared once the policy of a claimed PV has been changed to match.
	Preserve string `json:"preserve,omitempty"`
	// Checkpoint is where an interrupted wipe resumes.
	Checkpoint cleaner.Checkpoint `json:"checkpoint,omitzero"`
	// DirtyDigest is [diskprobe.Findings.Digest] of a device before a custom command first ran on it.
	DirtyDigest string `json:"dirtyDigest,omitempty"`
}

// An Offer is the baseline against which an unbound volume is rechecked.
type Offer struct {
	// Digest is [diskprobe.Findings.Digest].
	Digest string `json:"digest"`
	// Policy is the last reclaim policy that the PV had from its StorageClass.
	Policy v1.PersistentVolumeReclaimPolicy `json:"policy"`
	// Adopted indicates that the PV already existed when the baseline was taken.
	Adopted bool `json:"adopted,omitempty"`
}

// A Proof describes a verified wipe.
type Proof struct {
	// PVUID is the UID of the released PV, if there was one.
	PVUID    types.UID `json:"pvUID,omitempty"`
	Method   string    `json:"method"`
	Verified string    `json:"verified"`
	Started  time.Time `json:"started"`
	Seconds  float64   `json:"seconds"`
	// Job names the Job that performed the wipe, if any.
	Job string `json:"job,omitempty"`
	// Content describes the device after the wipe: a cleaner may leave a new filesystem.
	Content string `json:"content,omitempty"`
	// Digest is [diskprobe.Findings.Digest] of a device that was not left blank.
	Digest string `json:"digest,omitempty"`
}

// matches reports whether a device that is not blank is as a successful wipe left it for use in the
// given mode. p may be nil.
func (p *Proof) matches(found *diskprobe.Findings, mode v1.PersistentVolumeMode) bool {
	switch {
	case p == nil:
		return false
	case p.Digest != "":
		return p.Digest == found.Digest
	}
	// A proof without a digest records whatever was found after the wipe. That content is accepted only
	// if the method can have left it, which a zeroing method cannot, and if a pod could use it.
	zeroing := []cleaner.Method{cleaner.Discard, cleaner.Zero, cleaner.Random}
	wasZeroed := slices.Contains(zeroing, cleaner.Method(p.Method))
	isUsable := mode == v1.PersistentVolumeBlock || found.Filesystem != ""
	return p.Content == found.Content && !wasZeroed && isUsable
}

// dirty reports whether the volume may contain data whose wipe has not been requested.
func (r Record) dirty() bool { return r.Phase == PhaseUsed || r.Phase == PhaseUnsure }

// Ownership returns the part of the record that says whose data the volume contains.
func (r Record) Ownership() localvolume.DiskRecord {
	return localvolume.DiskRecord{
		Phase:    string(r.Phase),
		Identity: r.Identity,
		Path:     r.Path,
		PV:       r.PV,
		PVUID:    r.PVUID,
		ClaimUID: r.ClaimUID,
		Released: r.Released,
		Stamped:  r.Stamped,
		Preserve: r.Preserve,
	}
}

// Describes reports whether pv is the PV of this record.
func (r Record) Describes(pv *v1.PersistentVolume) bool { return r.Ownership().Describes(pv) }

// Observe returns the record updated for the observed state of its PV.
func (r Record) Observe(pv *v1.PersistentVolume) Record {
	claim := localpv.ClaimUID(pv)
	r.PV = pv.Name
	r.PVUID = pv.UID
	if pv.UID != "" {
		r.Replaces = nil
	}
	r.Retain = pv.Spec.PersistentVolumeReclaimPolicy != v1.PersistentVolumeReclaimDelete
	if r.Retain && claim != "" {
		// The PV's own policy protects the data from now on.
		r.Preserve = ""
	}

	r.Retain = r.Retain || r.Preserve != ""
	switch {
	case localpv.Reclaimable(pv) && r.Preserve == "":
		r.Offer = nil
		if r.Phase != PhaseWiped || r.ClaimUID != claim {
			r.Phase = PhaseWiping
			r.Proof = nil
		}
		return r.withClaimOf(pv)
	case claim != "":
		return r.used().withClaimOf(pv)
	case r.Phase == PhaseWiping && (r.Retain || !localpv.Unbound(pv)):
		// An operator has removed the claim from the PV, and retained or reserved the PV to rescue the data.
		return r.used().withoutClaim()
	case r.Phase != PhaseUsed && r.Phase != PhaseWiping:
		r.Phase = PhaseOffered
		return r.withoutClaim()
	}
	return r
}

func (r Record) withoutClaim() Record {
	r.ClaimUID = ""
	r.Claim = ""
	r.Released = false
	r.Ephemeral = false
	r.Stamped = false
	return r
}

func (r Record) withClaimOf(pv *v1.PersistentVolume) Record {
	if r.ClaimUID != localpv.ClaimUID(pv) {
		r = r.withoutClaim()
	}
	r.ClaimUID = localpv.ClaimUID(pv)
	r.Claim = localpv.ClaimName(pv)
	r.Released = localpv.Released(pv)
	r.Stamped = pv.Annotations[localpv.AnnLastClaim] == string(r.ClaimUID)
	return r
}

// used returns the record of a volume that may contain data.
func (r Record) used() Record {
	r.Phase = PhaseUsed
	r.Proof = nil
	return r
}

// preserving returns the record of a volume whose data only an operator may give up. reason becomes
// [Record.Preserve].
func (r Record) preserving(id diskprobe.Identity, reason string) Record {
	r = r.used().withoutClaim()
	r.Identity = id
	r.Retain = true
	r.Preserve = reason
	return r
}

// wiping returns the record that permits the wipe of a volume without a PV. The volume's root
// directory is not recorded, because a claim may have changed its attributes, as it has the files.
func (r Record) wiping(id diskprobe.Identity) Record {
	r.Phase = PhaseWiping
	r.Identity = id
	r.Proof = nil
	r.Preserve = ""
	return r
}

// emptied returns the record of a used mount point that was found without files.
func (r Record) emptied() Record {
	r.Phase = PhaseClean
	r.Preserve = ""
	return r
}

// offering returns the record that permits an offer, with the baseline for later checks.
func (r Record) offering(id diskprobe.Identity, found *diskprobe.Findings, policy v1.PersistentVolumeReclaimPolicy) Record {
	r = r.withoutClaim()
	r.Phase = PhaseOffered
	r.Identity = id
	r.Unproven = false
	r.Offer = &Offer{Digest: found.Digest, Policy: policy}
	r.Writes = found.Writes
	r.Root = found.Root
	return r
}

// surrendered returns the record of a volume that an operator has identified, and has released for a wipe or a claim.
func (r Record) surrendered(id diskprobe.Identity) Record {
	r.Identity = id
	r.Unproven = false
	r.Preserve = ""
	r.Offer = nil
	return r
}

// Detach returns the record after its PV was deleted. last is the PV's final state, or nil if the
// deletion was not observed.
func (r Record) Detach(last *v1.PersistentVolume) Record {
	if last == nil {
		r = r.WithoutProgress() // a claim may have been bound, and have written to the wiped part
	} else if !r.Ownership().IsNewerThan(last) {
		r = r.Observe(last)
	}
	if r.Phase == PhaseOffered || r.Phase == PhaseWiped {
		r.Phase = PhaseClean
		if last == nil {
			r.Phase = PhaseUnsure
		}
	}
	r.PV = ""
	r.PVUID = ""
	r.Offer = nil
	r.Stamped = false
	return r
}

// Wiped returns the record after a successful cleaning.
func (r Record) Wiped(c Cleaning) Record {
	r = r.WithoutProgress()
	r.Phase = PhaseWiped
	r.Proof = c.Proof
	r.Identity = c.Identity
	r.Writes = c.Writes
	if r.PV == "" {
		r.Phase = PhaseClean
	}
	return r
}

// WithoutProgress returns the record without the state of a cleaning, which must have stopped.
func (r Record) WithoutProgress() Record {
	r.Job = ""
	r.Checkpoint = cleaner.Checkpoint{}
	r.DirtyDigest = ""
	return r
}

// SameWipe reports whether a cleaning that started under r is still valid under next.
func (r Record) SameWipe(next Record) bool {
	return r.Phase == PhaseWiping && next.Phase == PhaseWiping && r.ClaimUID == next.ClaimUID
}

// A Task requests the cleaning of a volume in [PhaseWiping].
type Task struct {
	Record Record
	// Entry is the volume as the provisioner sees it.
	Entry diskprobe.Entry
	// PV is the released PV, or nil.
	PV *v1.PersistentVolume
	// VerifyOnly requests proof that a device is blank, without writing to it.
	VerifyOnly bool
}

// A Cleaning is the state of a [Task].
type Cleaning struct {
	// Progress is human-readable. It is empty unless the task is queued or running.
	Progress string
	// Checkpoint is the latest one of the running attempt, if it has any.
	Checkpoint *cleaner.Checkpoint
	// Err is the error of the last attempt. The next attempt is due at RetryAt.
	Err     error
	RetryAt time.Time
	// Proof is set on success, together with the volume's Identity and Writes after the wipe.
	Proof    *Proof
	Identity diskprobe.Identity
	Writes   diskprobe.WriteCounter
}
