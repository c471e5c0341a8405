package lifecycle

import (
	v1 "k8s.io/api/core/v1"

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
)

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
	ReasonInUse          = "VolumeInUse"
	ReasonPreserved      = "VolumePreserved"
	ReasonWipeBlocked    = "VolumeWipeBlocked"
	ReasonGrown          = "VolumeGrown"
	ReasonShrunk         = "VolumeShrunk"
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
	Identity diskprobe.Identity      `json:"identity,omitzero"`
	Bytes    int64                   `json:"bytes,omitempty"`
	Mode     v1.PersistentVolumeMode `json:"mode,omitempty"`
	PV       string                  `json:"pv,omitempty"`
	// Claim is NAMESPACE/NAME.
	Claim string `json:"claim,omitempty"`
	State State  `json:"state"`
	// Reason explains State and names the remedy, where one is needed.
	Reason string `json:"reason,omitempty"`
	// Warning is a problem that needs attention although the volume works.
	Warning  string `json:"warning,omitempty"`
	Progress string `json:"progress,omitempty"`
	LastWipe *Proof `json:"lastWipe,omitempty"`
}
