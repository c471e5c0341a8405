// Package runtimelabels defines the labels and annotations that the kubelet sets on sandboxes and
// containers to recognize them after a restart. They match the upstream kubelet's, so that crictl
// and log shippers understand them.
package runtimelabels

// Labels of sandboxes and containers.
const (
	PodName       = "io.kubernetes.pod.name"
	PodNamespace  = "io.kubernetes.pod.namespace"
	PodUID        = "io.kubernetes.pod.uid"
	ContainerName = "io.kubernetes.container.name"
)

// Annotations of containers.
const (
	ContainerHash          = "io.kubernetes.container.hash"
	RestartCount           = "io.kubernetes.container.restartCount"
	TerminationMessagePath = "io.kubernetes.container.terminationMessagePath"
	TerminationPolicy      = "io.kubernetes.container.terminationMessagePolicy"
	PodGracePeriod         = "io.kubernetes.pod.terminationGracePeriod" // seconds
	PodDeletionGracePeriod = "io.kubernetes.pod.deletionGracePeriod"    // seconds
	PreStopHandler         = "io.kubernetes.container.preStopHandler"   // JSON
	ContainerPorts         = "io.kubernetes.container.ports"            // JSON

	// MemoryRequest is specific to Holdfast. It records the memory request, in bytes, of a
	// container that must restart when the request changes, because the runtime does not store it.
	MemoryRequest = "holdfast.dev/container.memoryRequest"
	// ConfigFingerprint is specific to Holdfast. It identifies the values of ConfigMaps and Secrets
	// that a container has started with, without disclosing them; see package configuse.
	ConfigFingerprint = "holdfast.dev/container.configFingerprint"
)
