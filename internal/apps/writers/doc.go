// Package writers keeps two processes from writing the same files. It is the policy of the kubelet's gate, which
// delays the start of pods; see package succession. There are two rules.
//
// The predecessor rule is for every pod. A pod waits for the pods with its data that are being removed, or whose
// workload no longer writes that data.
//
// The one-writer rule is for the long-running workloads of applications, on a node with the setting oneWriter: a
// Deployment, a StatefulSet, a DaemonSet, or a static pod that always restarts. Its pod waits while another pod of
// the same workload has its data, or a copy does. A copy is another workload that runs the same program.
//
// Only the annotation holdfast.dev/shares-data declares that a program can share its files. An update strategy or
// an access mode does not, because manifests inherit those from templates and exports. The exemptions are:
//
//	                                        single replica   several   copy
//	                                        and successor    replicas
//	annotation on the workload or template  run              run       runs
//	annotation on the HelmChart             wait             run       runs
//	ReadWriteMany claim or network volume   wait             warning   waits
//	both workloads are in one chart                                    runs
//
// A workload that has started on some data has a reservation of it. The reservation lasts between two of its pods,
// and while its application is stopped, until its manifest no longer writes the data.
//
// No rollout deadlocks. A controller may keep an old pod until the new pod is ready, so the node deletes an outdated
// pod that a newer pod waits for, and an outdated pod never starts before a current pod. A workload that waits for
// another workload has no reservation, so the waits for reservations form no cycle.
//
//	arbiter.go        the Arbiter: it observes, decides, and applies the decision
//	observe.go        reads the facts from the API and from the active revisions
//	facts.go          the input of the decision; podset.go: the pods that a workload asks for
//	decide.go         both rules, as a pure function; waits.go: their messages
//	reservations.go   the state file
//	adoption.go       whether an upgraded node turns the one-writer rule on
//	predict.go        the one-writer rule for manifests; warnings.go: for the pods that it has not stopped
//
// The package starts no goroutine.
package writers
