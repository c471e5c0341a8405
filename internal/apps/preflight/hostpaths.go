package preflight

import (
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/hostpaths"
)

// warnOfHostPaths warns a preview of the missing hostPaths for which checkObstacles does not hold the edit.
func (r *run) warnOfHostPaths(ctx context.Context) error {
	if !r.Preview {
		return nil
	}
	for _, d := range r.After {
		pod, _ := d.Pod()
		if pod == nil {
			continue
		}
		isInterrupted := slices.ContainsFunc(r.interrupted, func(next *replacement) bool { return next.doc.Key == d.Key })
		for _, v := range podvolumes.Used(pod) {
			switch host := v.HostPath; {
			case host == nil, !poddata.MustExist(host), !r.isMissing(ctx, host.Path):
			case !isInterrupted || r.mayCreate(poddata.HostPath(host.Path), d.Key):
				r.found.Warnings = append(r.found.Warnings, d.Warning(health.MountFailed, hostPathField(d, v.Name),
					host.Path+" does not exist, so a new pod would not start", "correct the path, or create or mount it first"))
			}
		}
	}
	return nil
}

// isMissing reports whether a hostPath is known not to exist. The node creates its standard paths when a pod needs them.
func (r *run) isMissing(ctx context.Context, path string) bool {
	return !hostpaths.IsStandard(path) && r.Data.IsMissing(ctx, path)
}

// isCreatedOnDemand reports whether the node creates the path of a volume if that is missing.
func isCreatedOnDemand(source *v1.HostPathVolumeSource) bool {
	isAwaited := ptr.Deref(source.Type, v1.HostPathUnset) == v1.HostPathUnset && pathclass.IsSpecialFile(source.Path)
	return !poddata.MustExist(source) && !isAwaited
}

// hostPathField returns the field of a workload that has the path of a hostPath volume, or "" if it has no such volume.
func hostPathField(d manifest.Document, volume string) string {
	pod, prefix := d.Pod()
	i := slices.IndexFunc(pod.Spec.Volumes, func(v v1.Volume) bool { return v.Name == volume })
	if i < 0 {
		return ""
	}
	return fmt.Sprintf("%sspec.volumes[%d].hostPath.path", prefix, i)
}

// mayCreate reports whether a path may exist by the time that a workload needs it: the copy that releases the edit
// creates it, or a hook, a volume or another workload of the edit may.
func (r *run) mayCreate(path poddata.Location, user manifest.Key) bool {
	isCopied := slices.ContainsFunc(r.found.Data.Move.Moves, func(m control.Move) bool { return m.To.Overlaps(path) })
	if r.Hook != "" || isCopied {
		return true
	}
	return slices.ContainsFunc(r.Effects(), func(e rollout.Effect) bool {
		return e.Replaces && slices.ContainsFunc(rollout.MountsOf(e.Document), func(m poddata.Mount) bool {
			if m.Volume.HostPath == nil {
				return false
			}
			mounted := poddata.HostPath(m.Volume.HostPath.Path)
			isCreated := isCreatedOnDemand(m.Volume.HostPath) && path.Contains(mounted)
			return isCreated || (e.Document.Key != user && m.Writable && mounted != path && mounted.Contains(path))
		})
	})
}
