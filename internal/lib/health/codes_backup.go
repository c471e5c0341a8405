package health

// SnapshotOverdue means that the node cannot write its periodic snapshot, so recent changes could not be restored.
const SnapshotOverdue Code = "SnapshotOverdue"
