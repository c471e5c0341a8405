package health

// Problems of the node and its host.
const (
	// No interface of the host has an address that the API is configured to listen on.
	BindAddressMissing Code = "BindAddressMissing"

	// A certificate cannot be renewed or loaded.
	CertificateInvalid Code = "CertificateInvalid"

	// Data, a key or backups are on no volume of the node's container, and are erased with it.
	DataInContainer Code = "DataInContainer"

	// The DNS server is not running, or cannot be given its records.
	DNSDown Code = "DNSDown"

	// This start omits a flag that the last one had.
	FlagOmitted Code = "FlagOmitted"

	// A check of "holdfast doctor" fails.
	HostUnfit Code = "HostUnfit"

	// A file that only image pulls need is missing or invalid.
	PullFileInvalid Code = "PullFileInvalid"

	// A file that SOPS has encrypted was edited without SOPS, and is applied nevertheless.
	SecretModified Code = "SecretModified"

	// The node's settings are invalid or failed to start, so it runs with its last good ones.
	SettingsFallback Code = "SettingsFallback"

	// The node's settings, or a file that they name, have become invalid since its start.
	SettingsInvalid Code = "SettingsInvalid"

	// The node's settings or the host's time zone have changed, and apply at the node's next restart.
	SettingsPending Code = "SettingsPending"

	// A size, a credential or a variable of an env file is valid, but probably not what its author meant.
	SettingsSuspicious Code = "SettingsSuspicious"

	// The host has restarted without stopping the agent first, as after a power cut or a crash of the kernel.
	UnplannedReboot Code = "UnplannedReboot"

	// An upgrade did not reach a ready node, and was undone.
	UpgradeFailed Code = "UpgradeFailed"

	// containerd is not running, or does not respond.
	RuntimeDown Code = "RuntimeDown"
)
