// Package provisioner is the local volume provisioner. It offers the disks and mount points of a
// node as PersistentVolumes, wipes each after its release, and offers it again. It also creates
// directory volumes on demand. Its central promise is that a claim never reads an earlier claim's
// data, and that no data is wiped unless its claim has given it up.
//
// No wipe begins on the strength of the cache alone. A PersistentVolume that the provisioner's label
// selector omits still prevents an offer and a wipe.
//
// This package only wires the components together:
//
//	    API ─► populator ──┐                              ┌─► ledger (records on disk)
//	                       ├─► volumecache ─► reconciler ─┼─► API (PVs, events)
//	hotplug ─► discoverer ─┘                      │       └─► deleter ─► cleaner, cleanupjob
//	                                      lifecycle.Decide
//
//	claims ─► ondemand ─► dirpool (directory volumes)
//
// The populator and the discoverer maintain a cache of the API and of the host. For each changed
// path the reconciler gathers facts, calls the pure state machine in lifecycle, and executes the
// step that it returns. A record is persisted before the step that it permits, so a crash at any
// point repeats work but loses no obligation.
//
// Where to start reading:
//
//   - Whether a volume is offered, held or wiped: lifecycle, starting at [lifecycle.Phase] and
//     [lifecycle.Decide].
//   - Where a disk is wiped: cleaner. It is the only package that writes to a discovered volume.
//     Package deleter schedules it, after confirming the release with the API.
//   - How a disk is identified and found to be in use: internal/linux/diskprobe.
//   - The configuration: settings.
//   - Volumes of deleted nodes: nodecleanup, which runs as a separate program.
package provisioner
