package health

// Problems of workloads whose pods must not run together.
const (
	// DataInUse means that a pod waits, because another pod [runs the same program on its data](../deploy/workloads.md#one-writer).
	DataInUse Code = "DataInUse"
	// RolloutSharesData means that two pods [write the same data](../deploy/workloads.md#one-writer), or would do so during a rollout.
	RolloutSharesData Code = "RolloutSharesData"
)
