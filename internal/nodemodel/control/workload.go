package control

import "github.com/holdfast-dev/holdfast/internal/lib/health"

// A Workload is a Deployment, StatefulSet, DaemonSet, Job or other controller of pods.
type Workload struct {
	Kind      string `json:"kind"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	// Ready and Desired count pods, or the completions of a Job. They are 0 for a CronJob.
	Ready   int32         `json:"ready"`
	Desired int32         `json:"desired"`
	State   WorkloadState `json:"state"`
	// HostPorts are the host ports of its pods, as ADDRESS:PORT. The address is "*" for all addresses.
	HostPorts []string `json:"hostPorts,omitempty"`
	// Message is the message of the workload's first problem.
	Message string `json:"message,omitempty"`
}

// Object returns the workload as problems and applications name it.
func (w Workload) Object() health.Object {
	return health.Object{Kind: w.Kind, Namespace: w.Namespace, Name: w.Name}
}

// IsStarting reports whether a workload is missing ready pods, and has no problem that says why. Such a workload may
// be about to serve or to fail. A Job is not meant to become ready.
func (w Workload) IsStarting() bool {
	return w.State == WorkloadProgressing && w.Ready < w.Desired && w.Message == "" && w.Kind != "Job"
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
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Type      string `json:"type"`
	// Addresses begins with the addresses for other hosts, and ends with the cluster IP.
	Addresses []string `json:"addresses"`
	Endpoints int      `json:"endpoints"` // number of ready endpoints
}
