package preflight

import (
	"context"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// checkHostPaths warns of each hostPath volume whose type requires a path that does not exist.
func (r *run) checkHostPaths(ctx context.Context) error {
	for _, d := range r.After {
		pod, prefix := d.Pod()
		if pod == nil || !r.Preview {
			continue
		}
		for i, v := range podvolumes.Used(pod) {
			if v.HostPath != nil && poddata.MustExist(v.HostPath) && r.Data.IsMissing(ctx, v.HostPath.Path) {
				r.found.Warnings = append(r.found.Warnings, d.Warning(health.MountFailed, fmt.Sprintf("%sspec.volumes[%d].hostPath.path", prefix, i),
					v.HostPath.Path+" does not exist, so a new pod would not start", "correct the path, or create or mount it first"))
			}
		}
	}
	return nil
}
