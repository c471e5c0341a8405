package health

// Problems of encryption, the audit log and DNS forwarding.
const (
	// EncryptionKeyUnavailable means that the key file is missing or invalid, or does not contain a key that
	// Secrets are encrypted with.
	EncryptionKeyUnavailable Code = "EncryptionKeyUnavailable"
	// EncryptionIncomplete means that the node cannot finish encrypting, rotating or decrypting its
	// Secrets, for example because the disk is full.
	EncryptionIncomplete Code = "EncryptionIncomplete"
	// PlaintextSecrets means that a snapshot or another copy from before encryption was turned on is
	// still on the disk.
	PlaintextSecrets Code = "PlaintextSecrets"
	// AuditLogFailing means that the audit log cannot be written, so requests go unrecorded.
	AuditLogFailing Code = "AuditLogFailing"
	// DNSForwardingFailing means that no upstream resolver responds, so pods cannot resolve names
	// outside the node.
	DNSForwardingFailing Code = "DNSForwardingFailing"
)
