package csi

import (
	"os"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// Found completes a volume found on disk, whichever kubelet created it, with its path, its name in
// the pod, and whether it is usable as is.
func (h *Host) Found(f podvolumes.Found) podvolumes.Found {
	f.Path = h.layout.containerSource(f.PodUID, f.ID)
	f.Name = ""
	f.Complete = false
	r, err := readRecord(h.layout.record(f.PodUID, f.ID))
	if err != nil {
		return f // TearDown reports the error
	}
	f.Driver = r.Driver
	if r.ephemeral() {
		f.Name = f.Dir
	} else {
		f.PV = r.Spec
		if h.Attaches(r.Driver) {
			f.InUse = podvolumes.CSIUniqueName(r.Driver, r.Handle)
		}
	}

	mark, err := os.ReadFile(h.layout.Ready(f.PodUID, f.ID))
	if err != nil {
		return f // setup was interrupted, or done by the upstream kubelet
	}
	f.Name, f.ReadOnly = strings.CutSuffix(string(mark), readOnlySuffix)
	isMount, err := mounted(h.layout.target(f.PodUID, f.ID))
	f.Complete = err == nil && isMount
	return f
}
