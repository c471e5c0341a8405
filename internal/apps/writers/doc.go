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
// # Example
//
// The Deployment db runs PostgreSQL on the claim data. The last column is the state file after each step.
//
//	step                                       the pod at the gate                        reservations
//	1. the first pod of db arrives             starts: no other pod has the claim         db
//	2. a rolling update creates a second pod   waits; the node deletes the first pod      db
//	3. the first pod has stopped               starts                                     db
//	4. the owner copies the file to db-test    db-test waits: db runs the same program    db
//	5. holdfast stop db                        db-test waits: db has a reservation        db
//	6. the owner removes the file of db        db-test starts                             db-test
//
// In step 2 the one-writer rule overrides the update strategy, and the predecessor rule then waits for the pod's end.
// In step 4 the owner has forgotten to rename the claim. Without the reservation, db-test would take the data in
// step 5, and db could not start again.
//
// # Files
//
//	arbiter.go        the Arbiter: it observes, decides, and applies the decision
//	observe.go        reads the facts from the API and from the active revisions
//	facts.go          the input of the decision; podset.go: the pods that a workload asks for
//	decide.go         both rules, as a pure function; waits.go: their messages
//	reservations.go   the state file
//	inline.go         when an inline CSI volume counts in another namespace
//	predict.go        the one-writer rule for manifests; warnings.go: for the pods that it has not stopped
//
// The package starts no goroutine.
package writers
