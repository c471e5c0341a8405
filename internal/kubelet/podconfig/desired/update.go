package desired

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// An Op is the operation of an update.
type Op int

// The operations, in the order in which one delivery emits them.
const (
	OpRemove    Op = iota // the pods were removed from their source: terminate them
	OpAdd                 // the pods are new
	OpUpdate              // the pods' spec, labels or annotations changed
	OpDelete              // the pods are marked for deletion: terminate them gracefully
	OpReconcile           // only the status in the API changed
	OpRestore             // the pods come from the checkpoint and are already admitted
	OpSet                 // the pods are the complete desired state, across all sources
)

// String returns upstream's name for the operation.
func (o Op) String() string {
	switch o {
	case OpRemove:
		return "REMOVE"
	case OpAdd:
		return "ADD"
	case OpUpdate:
		return "UPDATE"
	case OpDelete:
		return "DELETE"
	case OpReconcile:
		return "RECONCILE"
	case OpRestore:
		return "RESTORE"
	case OpSet:
		return "SET"
	default:
		return fmt.Sprintf("Op(%d)", int(o))
	}
}

// An Update is one message to the sync loop. Its pods are read-only. An OpAdd
// without pods announces that an empty source was seen.
type Update struct {
	Op     Op
	Source string
	Pods   []*corev1.Pod
}

// A Mode selects the form of updates. Upstream's PodConfig had these modes up to release 1.36;
// later releases have only [Incremental].
type Mode int

// The modes.
const (
	// Incremental emits changes as REMOVE, ADD, UPDATE, DELETE, RECONCILE and RESTORE. It is the
	// default.
	Incremental Mode = iota
	// Snapshot emits all pods as one SET whenever a pod is added, changed, marked for deletion or
	// removed, or a source is first seen.
	Snapshot
	// SnapshotAndUpdates emits all pods as one SET whenever a pod is added or removed, or a source
	// is first seen, and other changes as UPDATE and DELETE.
	SnapshotAndUpdates
)

func (m Mode) valid() bool { return m >= Incremental && m <= SnapshotAndUpdates }

// updates converts the changes of one delivery to the form of the mode, source by source, starting
// with the one that delivered.
func (p *Pods) updates(changes []*changes) []Update {
	var updates []Update
	if p.mode == Incremental {
		for _, c := range changes {
			updates = c.append(updates, OpRemove, OpAdd, OpUpdate, OpDelete, OpReconcile, OpRestore)
		}
		return updates
	}

	snapshot := false
	for _, c := range changes {
		setChanged := c.first || c.has(OpRemove, OpAdd, OpRestore)
		podChanged := p.mode == Snapshot && c.has(OpUpdate, OpDelete)
		if setChanged || podChanged {
			snapshot = true
		}
	}

	if snapshot {
		updates = append(updates, Update{OpSet, changes[0].source.name, p.All()})
	}
	if p.mode == SnapshotAndUpdates {
		for _, c := range changes {
			c.first = false // the SET has announced the source
			updates = c.append(updates, OpUpdate, OpDelete)
		}
	}
	return updates
}
