package preflight

import (
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/hostpaths"
)

// checkHostPaths holds an edit that stops a serving pod, if the new pod requires a hostPath that does not exist.
// A preview warns of such a path in all other workloads.
func (r *run) checkHostPaths(ctx context.Context) error {
	var docs []manifest.Document
	for _, next := range r.interrupted {
		docs = append(docs, next.doc)
	}
	if r.Preview {
		docs = append(docs, rollout.Edit{Before: docs, After: r.After}.Added()...)
	}

	const remedy = "correct the path, or create or mount it first"
	for n, d := range docs {
		pod, prefix := d.Pod()
		if pod == nil {
			continue
		}
		for i, v := range podvolumes.Used(pod) {
			field := fmt.Sprintf("%sspec.volumes[%d].hostPath.path", prefix, i)
			switch host := v.HostPath; {
			case host == nil, !poddata.MustExist(host), hostpaths.IsStandard(host.Path), !r.Data.IsMissing(ctx, host.Path):
			case n < len(r.interrupted) && !r.mayCreate(poddata.HostPath(host.Path), d.Key):
				r.hold(d, field, wouldNotStart+host.Path+" does not exist", remedy)
			case r.Preview:
				r.found.Warnings = append(r.found.Warnings, d.Warning(health.MountFailed, field, host.Path+" does not exist, so a new pod would not start", remedy))
			}
		}
	}
	return nil
}

// mayCreate reports whether a path may exist by the time that a workload needs it: the copy that releases the edit
// creates it, or a hook, a volume or another workload of the edit may.
func (r *run) mayCreate(path poddata.Location, user manifest.Key) bool {
	if r.Hook != "" || (len(r.found.Data.Problems) > 0 && slices.ContainsFunc(r.found.Data.Awaited, path.Contains)) {
		return true
	}
	return slices.ContainsFunc(r.Effects(), func(e rollout.Effect) bool {
		return e.Replaces && slices.ContainsFunc(rollout.MountsOf(e.Document), func(m poddata.Mount) bool {
			if m.Volume.HostPath == nil {
				return false
			}
			mounted := poddata.HostPath(m.Volume.HostPath.Path)
			isCreated := !poddata.MustExist(m.Volume.HostPath) && path.Contains(mounted)
			return isCreated || (e.Document.Key != user && m.Writable && mounted != path && mounted.Contains(path))
		})
	})
}
