package succession

import (
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// This file handles the sandboxes of 0.5.0 and earlier, which do not record the data of their pods. 0.10.0 wrote a
// record without the workload and the data if those had more than 64 KiB.

// unrecordedOrphan completes w for a pod whose sandboxes have no record. The pod is assumed to be like successor if
// it is named after the same workload.
func unrecordedOrphan(w Writer, pod *observed.Pod, successor Writer) Writer {
	if key := successor.Workload; !successor.Static && pod.Namespace == key.Namespace && strings.HasPrefix(pod.Name, key.Name+"-") {
		w.Workload = key
		w.Data = successor.Data
		w.Static = pod.Source != staticpod.SourceAPI
	}
	return w
}
