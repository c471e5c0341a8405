// Package etcdstore runs the single-member etcd in which the embedded API stores
// its objects, and backs it up and restores it.
//
// A store is a directory with etcd's files, a lock file and a format version.
// Every acknowledged write is synced to disk. etcd assumes an operator and a
// process of its own, so this package supplies what an unattended host needs:
//
//   - Corrupt or missing files, and etcd's fatal errors, become errors that name
//     the remedy instead of crashing the process (damage.go, log.go).
//   - New objects are rejected before the disk or the quota is full (guard.go).
//     Deletions, and the updates that running workloads need, continue in
//     reserved space (reserve.go).
//   - Space is reclaimed, and writes resume by themselves (maintenance.go).
//
// The guard enforces the quota because etcd's own alarm would also reject the updates with which a
// deletion begins. An idle store writes nothing.
//
// Open starts etcd's goroutines and Close stops them. Run owns one more, for
// maintenance.
package etcdstore
