package lifecycle

import (
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// A Survey is what the node's other volumes reveal about a device without a unique serial number.
type Survey struct {
	// Claimed are the records of all volumes that contain a claim's data.
	Claimed []Record
	// Found has the identity of each usable entry, by its path.
	Found map[string]diskprobe.Identity
}

// HasClaimData reports whether the volume contains the data of a claim whose wipe is not due.
func (r Record) HasClaimData() bool { return r.Phase == PhaseUsed && r.ClaimUID != "" }

// Recognize returns r with the identity found, if the device at path is taken for the volume of r although nothing
// proves that, as after a reboot. pv is the PV of r, or nil.
//
// An unused device loses nothing by that, because its content is checked before any claim gets it. Any other
// becomes [Record.Unproven].
func (s Survey) Recognize(r Record, pv *v1.PersistentVolume, path string, found diskprobe.Identity) (_ Record, ok bool) {
	isUnused := r.Phase == PhaseClean || r.Phase == PhaseOffered && (pv == nil || localpv.ClaimUID(pv) == "")
	if !r.Identity.MayBe(found) || s.isOthers(r, func(id diskprobe.Identity) bool { return id.Resembles(found) }) {
		return r, false
	}

	// A record may have no address, as for a device without one. The data of a claim without a PV is not guessed at.
	hasOnlyPath := !r.Identity.SurvivesReboot() && r.Identity.FilesystemUUID == "" && (pv != nil || !r.HasClaimData())
	switch {
	case r.Identity.InPlace(found):
		// The address suffices.
	case r.Path != path:
		return r, false
	case pv != nil && !isUnused && localvolume.Accepts(pv, found):
		if !found.HasData && s.hasStrayData(r) {
			return r, false // The claim may be about to start empty, and its data must remain protected.
		}
	case !hasOnlyPath, s.isOthers(r, func(id diskprobe.Identity) bool { return id.InPlace(found) }):
		return r, false
	case !isUnused && (!found.SurvivesReboot() || s.hasStrayData(r)):
		return r, false
	}
	r.Identity = found
	r.Unproven = r.Unproven || !isUnused
	return r, true
}

// isOthers reports whether match accepts the identity of a claim's volume other than that of r.
func (s Survey) isOthers(r Record, match func(diskprobe.Identity) bool) bool {
	return slices.ContainsFunc(s.Claimed, func(other Record) bool { return other.ID != r.ID && match(other.Identity) })
}

// hasStrayData reports whether an entry that no claim has may be the volume of r, and is not blank.
func (s Survey) hasStrayData(r Record) bool {
	for path, found := range s.Found {
		isClaimed := slices.ContainsFunc(s.Claimed, func(other Record) bool { return other.Path == path })
		if found.HasData && path != r.Path && !isClaimed && r.Identity.MayBe(found) {
			return true
		}
	}
	return false
}

// Unaccounted returns [Sharing.Unaccounted] for the volume of f.
func (s Survey) Unaccounted(f Facts) (pv string) {
	own := f.Record
	hadClaim := own.ClaimUID != "" && own.Phase != PhaseClean
	if hadClaim && !own.Unproven && own.Identity.Compare(f.Entry.Identity) == diskprobe.Same {
		return "" // It is provably the disk that another claim has had.
	}
	for _, r := range s.Claimed {
		if r.PV != "" && r.ID != own.ID && r.Identity.MayBeOn(f.Entry.Identity) && !s.accountsFor(r, f.Path) {
			return r.PV
		}
	}
	return ""
}

// accountsFor reports whether the volume of r is at its own path, or provably at a path other than except.
func (s Survey) accountsFor(r Record, except string) bool {
	id := r.Identity
	here := s.Found[r.Path]
	// A mount without a UUID has no more evidence than its path. One that has a twin has its address.
	hasTwin := id.SharedFilesystemUUID || here.SharedFilesystemUUID
	isMounted := id.Kind == diskprobe.Filesystem && here.Kind == id.Kind && id.Compare(here) == diskprobe.Unknown && !hasTwin
	if id.Resembles(here) || id.InPlace(here) || isMounted {
		return true
	}
	for path, found := range s.Found {
		if path != except && id.Compare(found) == diskprobe.Same {
			return true
		}
	}
	return false
}
