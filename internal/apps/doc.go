// Package apps takes applications from their sources to the API, by the rules of docs/change/edits.md. Its
// directories are the stages, in order:
//
//	gitrepo, kustomize, sops, apikinds   read a source into documents
//	grouping                             sorts the documents into applications
//	revision                             chooses the next step of each: the state machine and its store
//	preflight, datacheck                 check a change: the one list of checks, and the rule for data
//	staticgate                           the same rule for static pods
//	datastate                            the state of each claim and directory; testdata/stories shows the rules
//	pinning, rollout                     resolve its tags, and watch it
//	applier, helmchart                   keep the API at the active revisions
//	helmerror, secretfiles               keep secrets out of Helm's errors, and warn of files that expose them
//	writers                              lets only one pod at a time write a database's files
//	manifestdiff                         previews a change
//
// Only the state machine chooses a revision; the applier and Helm converge on it. The outcome of a change
// depends on neither the layout of its files nor crashes of the agent.
//
// This package is the driver. In each round the [Controller] gathers the facts, takes the steps that package
// revision chooses, saves the records, and only then publishes the active revisions. So the rule that protects
// data also holds after a crash. An idle Controller sends no requests.
//
//	controller.go   the loop; schedule.go: which applications it visits; application.go: the facts; steps.go: the actions
//	sharedsave.go   how the edits of one round share a write of the records
//	runstate.go     whether an application may run; stoppeddata.go: not without the data that it had at its stop
//	down.go         the same rule for "holdfast down"; places.go: the capacity that a stopped application keeps
//	regroup.go      records follow their documents; rename.go: also by a guess; adopt.go: missing records
//	plan.go         a change and its progress; check.go repeats attempt.go, which calls package preflight
//	images.go       digests and pulls; predict.go: the call of package preflight for "holdfast diff"
//	data.go         the warnings of data that a workload no longer has
//	first.go        the checks of a first revision; downloads.go, imagetracker.go: who waits for which image
//	publish.go      what is applied, frozen and retained; declarations.go: the workloads, for package writers
//	ports.go        reserved ports, and changes that swap ports
//	reconfigure.go  rollouts for an edited ConfigMap or Secret; stamps.go: for any change of those, on request
//	commands.go     the owner's commands, with suspend.go, stop.go, stopworkload.go, update.go and restart.go
//	move.go         what "holdfast start --move-data" copies, and whom it stops
//	compare.go      the stop for a comparison of files that needs no command
//	request.go      how a command's change reaches the state machine
//	removed.go      records that outlive their files; report.go: states and problems
//
// Run starts one goroutine for each running check, and up to two watches while a workload restarts on changes of
// objects that are in no file.
package apps
