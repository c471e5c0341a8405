package health

// Problems of workloads whose pods must not run together.
const (
	// RolloutSharesData means that the old and the new pod of a Deployment would [write the same data](../deploy/workloads.md#one-writer) during a rollout.
	RolloutSharesData Code = "RolloutSharesData"
)
