package health

// Problems of the node and its host.
const (
	// No interface of the host has an address that the API is configured to listen on.
	BindAddressMissing Code = "BindAddressMissing"

	// A certificate cannot be renewed or loaded.
	CertificateInvalid Code = "CertificateInvalid"

	// The DNS server is not running, or cannot be given its records.
	DNSDown Code = "DNSDown"

	// This start lacks a flag that the last one had.
	FlagOmitted Code = "FlagOmitted"

	// A check of "holdfast doctor" fails.
	HostUnfit Code = "HostUnfit"

	// containerd is not running, or does not respond.
	RuntimeDown Code = "RuntimeDown"

	// A local volume or its disk needs attention.
	VolumeUnavailable Code = "VolumeUnavailable"
)
