package health

// Problems of workloads and the objects around them.
const (
	// CrashLoop means that a container keeps exiting; its log usually says why.
	CrashLoop Code = "CrashLoop"
	// ContainerCrashed means that a container has failed in the last ten minutes and was restarted; among past problems, it marks every failed exit.
	ContainerCrashed Code = "ContainerCrashed"
	// ProbeCannotRun means that a probe's command or named port does not exist, so the probe neither succeeds nor fails.
	ProbeCannotRun Code = "ProbeCannotRun"
	// ReadinessFlapping means that a running container has become unready three times within 15 minutes.
	ReadinessFlapping Code = "ReadinessFlapping"
	// OutOfMemory means that the kernel killed a container, or one of its processes, because memory ran out.
	OutOfMemory Code = "OutOfMemory"
	// ImagePullFailed means that a container's image is not on the node and cannot be pulled; it is a warning while a pull has had no response for 20 seconds.
	ImagePullFailed Code = "ImagePullFailed"
	// ContainerCannotStart means that a container's command, configuration or start hook is invalid.
	ContainerCannotStart Code = "ContainerCannotStart"
	// PodUnschedulable means that no node can take a pod.
	PodUnschedulable Code = "PodUnschedulable"
	// PodNotReady means that a pod has not been ready for two minutes; it is an error after ten, or if its workload has no ready pod.
	PodNotReady Code = "PodNotReady"
	// LogFlood means that a container writes more in a minute than all of its log files can contain.
	LogFlood Code = "LogFlood"
	// PodEvicted means that the node stopped a pod that exceeded a limit, or to relieve a shortage.
	PodEvicted Code = "PodEvicted"
	// PodFailed means that a pod was rejected or has failed, and no controller replaces it.
	PodFailed Code = "PodFailed"
	// PodStuckTerminating means that a deleted pod still exists two minutes after its grace period.
	PodStuckTerminating Code = "PodStuckTerminating"
	// PodCreateFailed means that the API rejects a workload's pods, for example because of a quota.
	PodCreateFailed Code = "PodCreateFailed"
	// RolloutStuck means that a Deployment has exceeded its progress deadline for no other known cause.
	RolloutStuck Code = "RolloutStuck"
	// JobFailed means that a Job, or the last run of a CronJob, has failed or keeps failing.
	JobFailed Code = "JobFailed"
	// RunsOverlap means that three or more runs of a CronJob have started since its last success, and have not ended.
	RunsOverlap Code = "RunsOverlap"
	// ScheduleMissed means that a CronJob has not started a run that was due two minutes ago, or 15 minutes ago if its previous Job is still running.
	ScheduleMissed Code = "ScheduleMissed"
	// AutoscalerFailing means that a HorizontalPodAutoscaler cannot read its metrics or scale its target.
	AutoscalerFailing Code = "AutoscalerFailing"
	// ServiceWithoutEndpoints means that a Service selects no pod and no workload, so connections to it fail.
	ServiceWithoutEndpoints Code = "ServiceWithoutEndpoints"
	// TargetPortMissing means that no pod of a Service has the port that its targetPort names.
	TargetPortMissing Code = "TargetPortMissing"
	// TargetPortRefused means that all ready pods of a Service refuse connections to its targetPort, or a pod refuses connections to its host ports.
	TargetPortRefused Code = "TargetPortRefused"
	// ResourceNotReady means that a custom resource has not been ready for five minutes, has stalled, or has waited ten minutes for its controller.
	ResourceNotReady Code = "ResourceNotReady"
	// RenewalOverdue means that cert-manager should have renewed a Certificate an hour ago.
	RenewalOverdue Code = "RenewalOverdue"
	// IngressWithoutController means that no ingress controller serves an Ingress.
	IngressWithoutController Code = "IngressWithoutController"
	// IngressServiceMissing means that an Ingress, HTTPRoute or IngressRoute leads to a Service that does not exist or that Traefik ignores, or to a port that the Service does not have.
	IngressServiceMissing Code = "IngressServiceMissing"
	// IngressCertificateMissing means that the TLS Secret of an Ingress does not exist, or has no certificate.
	IngressCertificateMissing Code = "IngressCertificateMissing"
	// IngressCertificateExpiring means that the certificate of an Ingress has less than 14 days and a fifth of its life left; it is an error once it has expired.
	IngressCertificateExpiring Code = "IngressCertificateExpiring"
	// APIServiceUnavailable means that the server of an aggregated API has been unavailable for two minutes.
	APIServiceUnavailable Code = "APIServiceUnavailable"
	// ClaimUnbound means that no volume can be provided for a claim, or its volume is lost.
	ClaimUnbound Code = "ClaimUnbound"
	// PersistentVolumeFailed means that a cluster's volume cannot be used or reclaimed.
	PersistentVolumeFailed Code = "PersistentVolumeFailed"
	// NodeUnhealthy means that a cluster's node is not ready, or is short of memory, disk space or process IDs.
	NodeUnhealthy Code = "NodeUnhealthy"
	// StatusIncomplete means that the API does not respond, or the node has not evaluated its applications yet, so problems may be missing or out of date; it is an error after about a minute.
	StatusIncomplete Code = "StatusIncomplete"
)
