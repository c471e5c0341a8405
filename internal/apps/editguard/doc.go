// Package editguard stands between the manifest directory and the applier, and chooses the version of
// each file that is applied. A kustomization counts as one file. Package rollout makes the decisions.
//
//	                 ┌── blocked, or pulling ──► pending: new objects are created, and the others unchanged
//	an edit ─► preflight                           │
//	                 └──────────► released ◄───────┘
//	                                 │
//	       ┌─── a workload that was ready fails ─── on trial ─── succeeds ───► the last good version
//	       ▼
//	    failed ─── no obstacle, or "holdfast rollback" ───► rolled back, until the next edit
//
// A file in none of these states has no record. The state file therefore exists only around edits, and
// an idle Controller sends no requests. The state file does not contain the active version: at a start,
// the active version is what the applier has accepted.
//
// A record is written before the applier gets the documents that it describes. So the rule that protects
// data also applies after a crash, and the node never returns to an old version by accident.
//
//	controller.go   the loop
//	edit.go         preflight and release; pull.go: the images
//	trial.go        verdicts, and the operator's requests
//	rollback.go     the checks of a rollback; restore.go, keys.go: what it restores, as pure functions
//	retain.go       the removed objects and keys that a last good version needs
//	sweep.go        the pods and Jobs of abandoned revisions
//	stamps.go       rollouts on a change of configuration
//	statefile.go    the records on disk
//	predict.go      the preflight alone, for "holdfast diff"
//
// Run owns all state. It starts one goroutine for each file whose images are being pulled, and two
// watches while a workload restarts on changes of objects that are in no file.
package editguard
