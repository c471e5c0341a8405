// Package encryption keeps a node's Secrets encrypted at rest with the active key of its key file.
//
// Turning encryption on or off and rotating the key are one operation. A Manager compares the store
// and the saved manifests with the settings and the key file, and rewrites what differs. It records
// no progress, so after a crash it starts again from what is on the disk. A key is stored before
// anything is encrypted with it, and is removed only on request (see PlanPruning).
//
// Without its key file the node runs, and only reading and writing Secrets fails.
//
// The Manager owns no goroutine besides that of Run.
package encryption
