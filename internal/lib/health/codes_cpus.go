package health

// Problems of the static CPU manager policy.
const (
	// CPUsNotExclusive means that too few CPUs are free for a pod, which runs on the shared ones meanwhile.
	CPUsNotExclusive Code = "CPUsNotExclusive"
	// CPUPinningFailed means that the node cannot move a container to its CPUs, or cannot save the assignments.
	CPUPinningFailed Code = "CPUPinningFailed"
	// ResizeInfeasible means that a resize would change the number of a container's exclusive CPUs.
	ResizeInfeasible Code = "ResizeInfeasible"
	// ReservedCPUsUnavailable means that the setting reservedSystemCPUs lists CPUs that are offline or do not exist.
	ReservedCPUsUnavailable Code = "ReservedCPUsUnavailable"
)
