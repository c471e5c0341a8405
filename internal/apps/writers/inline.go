package writers

import (
	"context"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
)

// Any pod may name any inline CSI volume, even under the restricted Pod Security Standard, and without the credentials
// to mount it. So such a volume counts in other namespaces only if the owner's files give it to the pod's workload.
// For the same reason, only such a workload can reserve the volume. The reservation still proves the pod's use after
// its file has moved to another namespace.

// reaches reports whether a pod's use of some data concerns the pods of a namespace.
func (a *Arbiter) reaches(pod succession.Writer, namespace string, data poddata.Location) bool {
	if !data.IsInlineCSI() || pod.Static || pod.Workload.Namespace == namespace || a.store.reservations().of(pod.Workload).Has(data) {
		return true
	}
	declared := a.cfg.Declarations()
	return declared != nil && slices.Contains(podSetOf(declared.Workloads[pod.Workload].Object).written(), data)
}

// concerns reports whether another pod has data of a pod, other than inline CSI volumes that do not reach its namespace.
func (a *Arbiter) concerns(other, pod succession.Writer, dirs poddata.Directories) bool {
	return slices.ContainsFunc(dirs.Shared(other.Data, pod.Data), func(data poddata.Location) bool {
		return a.reaches(other, pod.Workload.Namespace, data)
	})
}

// reservable returns the part of some data that a workload may reserve. If the workload cannot be read, it reserves
// its inline CSI volumes when its next pod starts.
func (r reader) reservable(ctx context.Context, key workload.Key, data []poddata.Location) []poddata.Location {
	if !slices.ContainsFunc(data, poddata.Location.IsInlineCSI) {
		return data
	}
	var given []poddata.Location
	if w, err := r.workload(ctx, key); err == nil {
		if isSupplied, _ := r.isSupplied(ctx, w); isSupplied {
			given = w.desired().written()
		}
	}
	return slices.DeleteFunc(data, func(l poddata.Location) bool { return l.IsInlineCSI() && !slices.Contains(given, l) })
}

// isSupplied reports whether a workload is in the owner's files, or in the record of one of the owner's releases.
// Unlike [workloadFacts.managed], it trusts no label or annotation.
func (r reader) isSupplied(ctx context.Context, w workloadFacts) (bool, error) {
	if w.declared != nil || !r.hasRecords(w) {
		return w.declared != nil, nil
	}
	key, _ := keyOf(w.key)
	return r.cfg.Releases.HasBoth(ctx, w.release, key, key)
}
