package control

// A Workload is a Deployment, StatefulSet, DaemonSet, Job or other controller of pods.
type Workload struct {
	Kind      string        `json:"kind"`
	Namespace string        `json:"namespace"`
	Name      string        `json:"name"`
	Ready     int32         `json:"ready"`   // pods; for a Job, completions
	Desired   int32         `json:"desired"` // likewise
	State     WorkloadState `json:"state"`
	Message   string        `json:"message,omitempty"` // why it is not ready
}

// WorkloadState summarizes a Workload in one word.
type WorkloadState string

// The states of a workload.
const (
	WorkloadReady       WorkloadState = "Ready"
	WorkloadProgressing WorkloadState = "Progressing"
	WorkloadStuck       WorkloadState = "Stuck" // also reported as a problem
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
