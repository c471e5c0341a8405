package lifecycle

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// byContent decides about a volume that has no PV and no other user.
func byContent(f Facts) Step {
	r := f.record()
	policy, why := contentPolicy(f)
	isKnownBlank := policy == settings.Offer && (f.Findings.Empty || r.Proof != nil)
	owner := f.Owner()
	if owner != nil && owner.InService && policy == settings.Offer {
		owner = nil // The class offers prepared data, of which each node may have a copy.
	}
	switch {
	case owner != nil && !r.dirty():
		// No policy applies to the data even after that PV is gone.
		return save(r.preserving(f.Entry.Identity, "may have the data of claim "+localpv.ClaimName(owner.PV)+" from another node"))
	case owner != nil:
		return f.Withheld()
	case f.Unaccounted != "" && !isKnownBlank:
		return rest(StateInUse, ReasonNotOffered, "%s", unaccounted(f))
	case f.isAnonymousRawDevice() && !r.dirty():
		return rest(StateFailed, ReasonNotOffered, anonymous)
	case policy == settings.Wipe:
		return save(r.wiping(f.Entry.Identity))
	case policy == settings.Hold && f.WipeRequested:
		return save(r.wiping(f.Entry.Identity))
	case policy == settings.Hold:
		return held(f, why)
	case r.dirty():
		// The only used volume that the policy offers is a mount point without files.
		return Step{Action: ResetRoot, Record: r.emptied()}
	case f.StorageClass == nil:
		return rest(StateFree, ReasonNotOffered,
			"StorageClass %q does not exist; create it with provisioner kubernetes.io/no-provisioner and volumeBindingMode WaitForFirstConsumer", f.ClassName)
	default:
		return Step{Action: Create, Record: r.offering(f.Entry.Identity, f.Findings, classPolicy(f)), State: StateOffered}
	}
}

// held returns the step for a volume whose data waits for the operator. The step reports a problem
// only if the data may be a claim's.
func held(f Facts, why string) Step {
	step := rest(StateHeld, ReasonNotOffered, "%s", why)
	if !f.Node.Standalone {
		step.Hint = f.Node.wipeHint(f.Path) // The reader of an event is not on the node.
	}
	if r := f.Record; r.dirty() || f.Lookalike != "" {
		step.Code = health.VolumeHeld
		if r.Recoverable() {
			tenant := r.Tenant()
			if !f.Node.Standalone {
				tenant.VolumeName = f.PVName
			}
			step.Hint = f.Node.HeldHint(tenant, f.Path)
		}
	}
	return step
}

// contentPolicy decides from content and history whether a volume without a PV is offered, wiped first,
// or held, and returns the reason for holding it.
//
// An empty filesystem is known to be empty. A device only appears empty, because only its ends are
// read, so its record takes precedence over the probe.
func contentPolicy(f Facts) (_ settings.Policy, why string) {
	const wipeIt = wipeAdvice + " to have it offered"
	r := f.Record
	found := f.Findings
	policy := f.Class.DirtyVolumePolicy
	isDevice := f.Entry.Kind == diskprobe.Block
	untouched := f.looksUntouched()
	switch {
	case !isDevice && found.Empty:
		return settings.Offer, ""
	case r.Phase == PhaseClean && untouched:
		return settings.Offer, ""
	case f.Lookalike != "":
		return settings.Hold, fmt.Sprintf("is indistinguishable from the used volume that was at %q", f.Lookalike) + wipeIt
	case r.Preserve != "":
		return settings.Hold, r.Preserve + wipeIt

	// A claim's data is wiped after the claim's deletion or on request, and never by the policy.
	case r.Phase == PhaseUsed && r.Tenant().Abandoned():
		return settings.Wipe, ""
	case r.Retain && (r.dirty() || policy == settings.Wipe): // an adopted PV may have had a claim before
		return settings.Hold, "may contain data that is to be retained" + wipeIt
	case r.Phase == PhaseUnsure && untouched:
		return settings.Wipe, ""
	case r.dirty():
		return settings.Hold, "may contain a claim's data" + wipeIt

		// In the remaining cases, no claim has ever used the volume.
	case found.Empty && policy != settings.Wipe:
		return settings.Offer, ""
	case isDevice && !f.Class.AllowsSignatures(found.Signatures):
		return settings.Hold, fmt.Sprintf("is not empty (%s)%s, or set dirtyVolumePolicy and allowedSignatures %q", found.Content, wipeAdvice, found.Signatures)
	}
	return policy, fmt.Sprintf("is not empty (%s)%s, or set dirtyVolumePolicy", found.Content, wipeAdvice)
}

// wipeAdvice begins the remedy at the end of the reason why an entry is held.
const wipeAdvice = "; wipe it"

// Cause returns Reason without the advice to wipe the entry. Only Reason crosses the control socket.
func (s Status) Cause() string {
	// The cause may quote a path or the content of a disk, so only the last occurrence counts.
	if i := strings.LastIndex(s.Reason, wipeAdvice); i >= 0 {
		return s.Reason[:i]
	}
	return s.Reason
}

// stateOfUnusable returns the state of an entry that failed with err. An entry that is not a volume
// at all is ignored, and any other error means a broken disk.
func stateOfUnusable(err error) State {
	for _, stray := range []error{fs.ErrNotExist, diskprobe.ErrNotMountPoint, diskprobe.ErrUnsupported, diskprobe.ErrNoCapacity, diskprobe.ErrBadName} {
		if errors.Is(err, stray) {
			return StateIgnored
		}
	}
	return StateFailed
}
