package lifecycle

import (
	"cmp"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// A State summarizes a volume for operators.
type State string

// The states.
const (
	StateIgnored  State = "ignored"      // the entry is not a volume
	StateSystem   State = "system"       // part of the root disk
	StateInUse    State = "in use"       // by something else, or under another name
	StateHeld     State = "foreign data" // may hold data; an operator can request a wipe
	StateFree     State = "free"         // can be offered, but has no PV yet
	StateOffered  State = "offered"
	StateBound    State = "bound"
	StateReleased State = "released"
	StateCleaning State = "cleaning"
	StateFailed   State = "failed"
	StateVanished State = "vanished"
	StateTrash    State = "trash" // a deleted directory volume that can be undeleted
)

// String returns the name of a state in tables and messages. JSON and metrics have its value, which for
// StateHeld would mislead a reader, because the data is usually the owner's.
func (s State) String() string {
	if s == StateHeld {
		return "has data"
	}
	return string(s)
}

// Reasons of events. The first four are upstream's.
const (
	ReasonDelete            = "VolumeDelete"
	ReasonFailedDelete      = "VolumeFailedDelete"
	ReasonUnsupportedPolicy = "VolumeUnsupportedReclaimPolicy"
	ReasonUnknownPolicy     = "VolumeUnknownReclaimPolicy"

	ReasonCleaning       = "VolumeCleaning"
	ReasonWiped          = "VolumeWiped"
	ReasonNotOffered     = "VolumeNotOffered"
	ReasonWithdrawn      = "VolumeWithdrawn"
	ReasonFailed         = "VolumeSyncFailed"
	ReasonVanished       = "VolumeVanished"
	ReasonReplaced       = "VolumeReplaced"
	ReasonUnidentified   = "VolumeUnidentified"
	ReasonLost           = "VolumeLost"
	ReasonStale          = wellknown.VolumeStale
	ReasonInUse          = "VolumeInUse"
	ReasonPreserved      = "VolumePreserved"
	ReasonWipeBlocked    = "VolumeWipeBlocked"
	ReasonGrown          = "VolumeGrown"
	ReasonShrunk         = "VolumeShrunk"
	ReasonReadOnly       = "VolumeReadOnly"
	ReasonClassFailed    = "DiscoveryFailed"
	ReasonBadConfig      = "ProvisionerConfigInvalid"
	ReasonPodsNotVisible = "ProvisionerCannotSeePods"
	ReasonMissingAccess  = "ProvisionerPermissionMissing"
)

// A Status describes one entry of a discovery directory, or a volume whose entry
// is gone.
type Status struct {
	Class string `json:"class"`
	// Path is the entry on the host.
	Path string `json:"path"`
	// Identity identifies the volume currently at Path; zero if there is none.
	Identity diskprobe.Identity `json:"identity,omitzero"`
	Bytes    int64              `json:"bytes,omitempty"`
	// Limit is what enforces Bytes; empty if nothing does.
	Limit string `json:"limit,omitempty"`
	// Used is in bytes; 0 if unknown.
	Used int64                   `json:"used,omitempty"`
	Mode v1.PersistentVolumeMode `json:"mode,omitempty"`
	PV   string                  `json:"pv,omitempty"`
	// Claim is NAMESPACE/NAME.
	Claim string `json:"claim,omitempty"`
	// Owner is set for a volume without a claim. It is NAMESPACE/NAME of the claim that wrote the data.
	Owner string `json:"owner,omitempty"`
	// Unfilled indicates that an import into the claim's empty volume has not succeeded.
	Unfilled bool  `json:"unfilled,omitempty"`
	State    State `json:"state"`
	// Reason explains State and names the remedy, where one is needed.
	Reason string `json:"reason,omitempty"`
	// Warning is a problem that needs attention although the volume works.
	Warning string `json:"warning,omitempty"`
	// Code is set for a problem that State does not imply. Hint is the remedy, unless Reason has it.
	Code     health.Code      `json:"code,omitempty"`
	Hint     shellword.Remedy `json:"hint,omitempty"`
	Progress string           `json:"progress,omitempty"`
	LastWipe *Proof           `json:"lastWipe,omitempty"`
}

// LimitDisk is the Limit of a volume that is a whole device or filesystem.
const LimitDisk = "disk"

// Explain returns the progress, or else what there is to say about the state, with the remedy.
func (s Status) Explain() string {
	text := cmp.Or(s.Progress, s.Warning, s.Reason)
	if s.Hint != "" {
		text += "; " + string(s.Hint)
	}
	return text
}

// Problem returns the problem of a volume, if it needs an operator's attention. A disk that was
// removed while it had no PV is no problem. Nor is a new disk that contains data.
func (s Status) Problem() (_ health.Problem, ok bool) {
	p := health.Problem{Code: s.Code, Severity: health.Error, File: s.Path, Message: cmp.Or(s.Warning, s.Reason), Hint: s.Hint}
	switch {
	case s.Code == health.VolumeHeld, s.Code != "" && s.Warning != "":
		p.Severity = health.Warning
	case s.Code != "":
		// The status names its problem itself.
	case s.State == StateFailed:
		p.Code = health.VolumeFailed
	case s.State == StateVanished && s.PV != "":
		p.Code = health.VolumeVanished
	default:
		return health.Problem{}, false
	}

	p.Object = health.Object{Kind: "StorageClass", Name: s.Class}
	if s.PV != "" {
		p.Object = health.Object{Kind: "PersistentVolume", Name: s.PV}
	} else if namespace, name, ok := strings.Cut(s.Claim, "/"); ok {
		p.Object = health.Object{Kind: "PersistentVolumeClaim", Namespace: namespace, Name: name}
	}
	return p, true
}

// An Undeletion requests the data of a deleted directory volume for a claim.
type Undeletion struct {
	// Path is the [Status.Path] of the volume in the trash.
	Path string
	// Claim is NAMESPACE/NAME. Default: the claim that had the volume.
	Claim string
	// Replace permits moving the claim's present volume to the trash, from which it can be undeleted in
	// turn.
	Replace bool
}
