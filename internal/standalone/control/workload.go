package control

// A Workload is a Deployment, StatefulSet, DaemonSet, Job or other controller of pods.
type Workload struct {
	Kind      string        `json:"kind"`
	Namespace string        `json:"namespace"`
	Name      string        `json:"name"`
	Ready     int32         `json:"ready"`   // pods; for a Job, completions; 0 for a CronJob
	Desired   int32         `json:"desired"` // likewise
	State     WorkloadState `json:"state"`
	Message   string        `json:"message,omitempty"` // of its first problem
}

// WorkloadState summarizes a Workload in one word.
type WorkloadState string

// The states of a workload.
const (
	WorkloadReady       WorkloadState = "Ready"
	WorkloadProgressing WorkloadState = "Progressing"
	WorkloadFailing     WorkloadState = "Failing" // its pods have an error
	WorkloadStuck       WorkloadState = "Stuck"   // it cannot get ready pods, or has exceeded its deadline
	WorkloadPaused      WorkloadState = "Paused"
	WorkloadComplete    WorkloadState = "Complete"
	WorkloadFailed      WorkloadState = "Failed"
)

// A Service is one Service in a report.
type Service struct {
	Namespace string   `json:"namespace"`
	Name      string   `json:"name"`
	Type      string   `json:"type"`
	Addresses []string `json:"addresses"` // those for other hosts first, the cluster IP last
	Endpoints int      `json:"endpoints"` // number of ready endpoints
}
