package health

// Problems of pods that still run.
const (
	// WouldNotRestart means that a pod runs, but [would not start again](../watch/problems.md#would-it-start-again), as after a reboot.
	WouldNotRestart Code = "WouldNotRestart"
	// ConfigOutdated means that a running pod [has not seen a change](../change/edits.md#changed-configmaps-and-secrets) of a ConfigMap or Secret.
	ConfigOutdated Code = "ConfigOutdated"
)
