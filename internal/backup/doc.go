// Package backup is the map of the packages that back a node up and restore it. It has no code.
//
// Three things are called a snapshot elsewhere. Here each has its own name:
//
//   - A node snapshot is the backup file without volumes that the agent writes by itself. Commands, settings
//     and messages call it just a snapshot.
//   - A restic snapshot is one volume, the images or the node's state in the repository of scheduled backups.
//   - A store copy is the content of the API's database at one instant, which etcd calls a snapshot.
//
// Each operation has a package:
//
//	backupfile    holdfast backup FILE and volume export; which earlier file may be replaced
//	nodesnapshot  writes, lists and expires node snapshots, in the agent
//	upload        one run of the scheduled backup, with its check and its retention
//	offsite       the agent's schedule of those runs, their status and their problems
//	restore       restores a node, an application or claims; volume import; the undo
//	datamove      holdfast start --move-data
//
// They share what a backup is:
//
//	archive       the format of a backup file: its index, reading, writing and encryption
//	nodestate     the files and the store copy that every backup contains
//	coverage      which volumes and paths a backup covers, and so what a restore replaces
//	prerequisite  what a restored node needs, and no backup contains
//	storefile     reads and edits a store copy
//
// the repository:
//
//	repository    the client for a node's settings, and the remedies for its failures
//	catalog       which restic snapshots form a backup, and which backup is restored or removed
//	restic        runs restic
//
// and the means to work on a node:
//
//	nodeaccess    reaches a running or stopped node, and makes commands take turns
//	freeze        freezes the pods of a claim, through the agent
//	readers       restarts the pods that read replaced data
//	inplace       restores the manifest directory, and spares the data in it
//	rootswap      replaces the node's state atomically
//	unfinished    records and reports the restores that must be repeated
//	tempfile      temporary files that never fill the node's disk
//	backuptest    helpers for the tests of these packages
//
// No package here touches the data of a claim itself: that is the job of provisioner/claimdata.
package backup
