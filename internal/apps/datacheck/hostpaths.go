package datacheck

import (
	"context"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// MissingHostPaths returns a warning for each used hostPath volume whose type requires a path that does not exist.
func (c *Checker) MissingHostPaths(ctx context.Context, docs []manifest.Document) []manifest.Problem {
	var warnings []manifest.Problem
	for _, d := range docs {
		pod, prefix := d.Pod()
		if pod == nil {
			continue
		}
		for i, v := range podvolumes.Used(pod) {
			if v.HostPath != nil && poddata.MustExist(v.HostPath) && c.inspectDir(ctx, v.HostPath.Path) == absent {
				warnings = append(warnings, d.Warning(health.MountFailed, fmt.Sprintf("%sspec.volumes[%d].hostPath.path", prefix, i),
					v.HostPath.Path+" does not exist, so a new pod would not start", "correct the path, or create or mount it first"))
			}
		}
	}
	return warnings
}
