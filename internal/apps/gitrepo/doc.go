// Package gitrepo follows a git repository of manifests. It polls one ref, reads each new commit, stores
// its documents, and passes them to the reader of the manifest directory. From there on they are documents
// like any other. An invalid file retains its documents of the previous commit, as it would in the directory.
// A commit is rejected only for what concerns all of it, such as its signature.
//
//	poll ─► holdfast-git ─► checkout ─► check ─┬─► state file ─► Config.Publish
//	                                           └─► rejected: nothing changes
//
// Nothing in a commit reaches the host's files, and a bad commit takes no node down. A damaged stored
// revision removes no object.
//
// The checkout exists only during the check. A revision is stored before it is published, so that a
// reboot never returns to an older one. An unchanged repository causes no write.
//
// A node whose configuration no longer names the repository retains the stored revision until
// [Repository.Forget], because a configuration file that is lost must not remove applications.
//
//	repository.go  the loop; decide.go: its decisions, as pure functions
//	fetch.go       the process holdfast-git
//	checkout.go    reading the files of a commit
//	statefile.go   the stored revision
//	status.go      reports and problems
//
// Run owns all state, and starts no goroutine.
package gitrepo
