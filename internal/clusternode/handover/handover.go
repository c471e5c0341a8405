// Package handover lets `holdfast kubelet` and the upstream kubelet replace each other on one root
// directory without restarting a container.
//
// Most state needs no help: containers, pod directories, volumes and checkpoints have upstream's
// labels, paths and formats. This package covers the rest. [StaticPods] retains the UIDs that
// upstream gave to static pods, [Resizes] maintains upstream's record of pod resources, and
// [CheckStaticPods] and [CheckPods] predict what would be disturbed. It starts no goroutines.
package handover

import (
	"os"
	"path/filepath"
)

// UsedByUpstream reports whether an upstream kubelet has ever run in the root directory. That
// kubelet always creates the memory manager's checkpoint, and Holdfast never touches it.
func UsedByUpstream(root string) bool { return exists(filepath.Join(root, "memory_manager_state")) }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
