// Package rollout describes an edit of an application, and decides whether it has worked, and whether it may have
// changed data. It sees only objects, wherever they were rendered from, and stores nothing.
//
//	         Begin             Observe
//	an Edit ───────► a Trial ──────────► Pending, Succeeded or Failed; Trial.DataRisk
//
// A slow start, a slow pull or a problem of the node fails no edit. The clocks are not persisted, so a
// crash only gives an edit more time. A rollback deletes no claim.
//
// The decisions are pure:
//
//	edit.go, needs.go     what an edit changes, and the objects that its pods need
//	pods.go, symptom.go   why a pod or a workload is not ready
//	trial.go, data.go     what a rollout must remember; the rule that protects data
//	baseline.go           the crashes from before an edit
//	jobs.go, manual.go    the Jobs of an edit; the workloads whose pods only the owner replaces
//	verdict.go            the clocks that separate a failure from a slow start
//	listening.go          the pods that are ready, but no longer accept connections
//	reconfigure.go        the pods that an edited ConfigMap or Secret replaces
//	restore.go            what a rollback leaves as it is, and what is pruned early
//
// The other files read the API through a [Cluster]. Only sweep.go writes to it.
//
// The package starts goroutines only to connect to pods. A Cluster is safe for concurrent use, and a Trial is not.
package rollout
