// Package writers is the rule of one writer, as the policy of the kubelet's gate; see package succession.
//
// Any pod waits for its predecessors: the pods with its data that are being removed, or whose workload no longer
// writes that data. A server of an application also waits while another pod runs the same program on the same
// data, unless the owner has declared sharing. A server is a Deployment, a StatefulSet, a DaemonSet, or a static pod
// that always restarts.
//
// A workload that has started on some data has a place there. It keeps the place between two of its pods, and
// while its application is stopped, until its files no longer write the data.
//
// No rollout deadlocks. A controller may retain an old pod until the new pod is ready, so a pod that waits for an
// outdated pod deletes it, and an outdated pod never starts before a present one. A workload that waits for
// another has no place, so waits for places form no cycle.
//
//	arbiter.go       the Arbiter, and whether a node applies the rule
//	predecessor.go   the rule for all pods; server.go: the rule for servers
//	workload.go      what the API and the active revisions say of a workload
//	places.go        the places, and their file
//	predict.go       the rule for workloads that do not run yet; warnings.go: for pods that it has not stopped
//
// The package starts no goroutine.
package writers
