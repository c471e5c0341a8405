// Package rollout decides whether an edit of a group of documents may be applied, whether it has
// worked, and whether it is safe to undo. The group is a manifest file, the output of a
// kustomization or the manifest of a Helm release. The package does not know which, applies nothing,
// and stores nothing: its callers do.
//
//	          Preflight              Begin                 Observe
//	an Edit ─────────────► applied ─────────► a Trial ──┬──────────► Succeeded
//	          │ problems                                └──────────► Failed ─► Trial.Obstacle
//	          ▼                                                                 │ none
//	    nothing changes                                                         ▼
//	                                                          CheckRollback; the caller rolls back; Sweep
//
// These files are pure:
//
//	edit.go, needs.go   what an edit changes, and the objects that its pods need
//	pods.go             why a pod is not ready
//	trial.go            what a rollout must remember; the rule that protects data
//	verdict.go          the clocks that separate a failure from a slow start
//	outage.go           failures that the edit has probably not caused
//
// These read the API through a [Cluster]: snapshot.go, preflight.go, rollback.go, images.go, hooks.go and sweep.go.
//
// The package starts no goroutine. A Cluster is safe for concurrent use, and a Trial is not.
package rollout
