// Package gitrepo follows a git repository of manifests. It polls one ref, checks each new commit as a
// whole, stores the documents of the last commit that has passed, and passes them to the reader of the
// manifest directory. From there on they are documents like any other, so pruning, rollouts and rollbacks
// go by file.
//
//	poll ─► holdfast-git ─► checkout ─► check ─┬─► state file ─► Config.Publish
//	                                           └─► rejected: nothing changes
//
// The checkout exists only during the check. A revision is stored before it is published, so that a
// reboot never returns to an older one. An unchanged repository causes no write.
//
// A node whose configuration no longer names the repository retains the stored revision until
// [Repository.Forget], because a configuration file that is lost must not remove applications.
//
//	settings.go    the section manifestRepository
//	repository.go  the loop; decide.go: its decisions, as pure functions
//	fetch.go       the process holdfast-git
//	checkout.go    reading the files of a commit
//	statefile.go   the stored revision
//	status.go      reports and problems
//
// Run owns all state, and starts no goroutine.
package gitrepo
