package api

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/history"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// retryHint ends the errors about missing storage usage.
const retryHint = "; try again after the next scrape, and see `holdfast metrics status`"

// A volume is the data from which one VolumeMetrics is built.
type volume struct {
	meta  inventory.Meta
	usage v1alpha1.VolumeUsage // without growth and history
	q     *query
}

// volumesOf returns the volumes of the pods of one namespace, by claim.
func volumesOf(pods []inventory.Object, diskOf func(*inventory.Object) *store.Disk) map[string]*volume {
	volumes := map[string]*volume{}
	for i := range pods {
		pod := &pods[i]
		disk := diskOf(pod).Pod(pod.Namespace, pod.Name)
		if disk == nil {
			continue
		}
		for _, m := range disk.Volumes {
			v, seen := volumes[m.Claim]
			if !seen {
				v = &volume{meta: inventory.Meta{Namespace: pod.Namespace, Name: m.Claim, Labels: pod.Labels}}
				volumes[m.Claim] = v
			}
			if !seen || m.Timestamp.After(v.usage.Timestamp.Time) {
				v.usage = v1alpha1.VolumeUsage{
					Timestamp: metav1.NewTime(m.Timestamp), Mounts: v.usage.Mounts,
					UsedBytes: known(m.UsedBytes), CapacityBytes: known(m.CapacityBytes), AvailableBytes: known(m.AvailableBytes),
					InodesUsed: known(m.InodesUsed), Inodes: known(m.Inodes), InodesFree: known(m.InodesFree),
					LimitedBy: diskOf(pod).LimitOf(&m.Filesystem),
				}
			}
			v.usage.Mounts = append(v.usage.Mounts, v1alpha1.Mount{PodName: pod.Name, VolumeName: m.Name, NodeName: pod.Node.Value()})
		}
	}
	return volumes
}

func (h *Handler) volumes(q *query) iter.Seq2[*inventory.Meta, *volume] {
	view := h.cfg.Pods.View(q.namespace, "")
	h.cfg.Store.Demand(store.NodesWithClaims)
	diskOf := memoizeByNode(func(node string) *store.Disk {
		r, _ := h.cfg.Store.Record(node)
		return r.Disk
	})
	return func(yield func(*inventory.Meta, *volume) bool) {
		for _, pods := range view {
			volumes := volumesOf(pods, diskOf)
			for _, claim := range slices.Sorted(maps.Keys(volumes)) {
				v := volumes[claim]
				isOnSelectedNode := func(m v1alpha1.Mount) bool { return q.matchesFields(&v.meta, m.NodeName) }
				selected := q.matchesName(&v.meta) && q.labels.Matches(v.meta.Labels) && slices.ContainsFunc(v.usage.Mounts, isOnSelectedNode)
				v.q = q
				if selected && !yield(&v.meta, v) {
					return
				}
			}
		}
	}
}

func (h *Handler) volumeUsage(v *volume) *v1alpha1.VolumeUsage {
	u := v.usage
	namespace := v.meta.Namespace
	claim := v.meta.Name
	if u.UsedBytes == nil {
		explain(&u.Absent, "usedBytes", notReported+", as for a block volume")
		return &u
	}
	u.Growth = h.growthOf(v.q, &u.Absent, func(q history.Query) *v1alpha1.Growth { return h.cfg.History.VolumeGrowth(namespace, claim, q) })
	u.History = h.historyOf(v.q, &u.Absent, func(q history.Query) *v1alpha1.History { return h.cfg.History.Volume(namespace, claim, q) })
	return &u
}

func (h *Handler) volumeMetrics() resource {
	c := collection[*volume]{
		items: h.volumes,
		missing: func(q *query) error {
			return notFound(v1alpha1.Group, v1alpha1.Volumes, q.name,
				"no running pod has that claim mounted, or its node has not reported it"+retryHint)
		},
		json: func(b []byte, v *volume) []byte { return appendMembers(b, h.volumeUsage(v)) },
		// The last column was added later, and scripts select columns by position.
		columns: slices.Concat(textColumns([]string{"Used", "Capacity", "Full", "Pod", "Measured"}, "Available", "Inodes full", "Node"), textColumns([]string{"Full in"})),
		cells: func(b []byte, item *volume) []byte {
			v := h.volumeUsage(item)
			pods := v.Mounts[0].PodName
			if more := len(v.Mounts) - 1; more > 0 {
				pods += fmt.Sprintf(" + %d more", more)
			}
			return appendCells(b, size(v.UsedBytes), size(v.CapacityBytes), percent(v.UsedBytes, v.AvailableBytes, v.CapacityBytes), pods, ago(v.Timestamp.Time),
				size(v.AvailableBytes), percent(v.InodesUsed, v.InodesFree, nil), v.Mounts[0].NodeName, untilFull(v.Growth))
		},
	}
	return resource{
		name: v1alpha1.Volumes, kind: "VolumeMetrics", namespaced: true, content: v1alpha1.VolumeMetrics{}, params: historyParams, serve: c.serve,
		description: "VolumeMetrics is the usage of a mounted persistent volume. It has the name of the claim and the labels of the first pod that mounts it.",
	}
}

// storageOf returns nil if the pod's ephemeral storage is not known. disk may be nil.
func storageOf(pod *inventory.Object, disk *store.Disk) *v1alpha1.PodStorageUsage {
	p := disk.Pod(pod.Namespace, pod.Name)
	if p == nil || p.EphemeralBytes == store.Unknown {
		return nil
	}
	u := &v1alpha1.PodStorageUsage{Timestamp: metav1.NewTime(disk.Received), NodeName: pod.Node.Value(), UsedBytes: p.EphemeralBytes}
	if measured := time.UnixMilli(p.EphemeralTime); p.EphemeralTime != 0 && measured.Before(disk.Received) {
		u.Timestamp = metav1.NewTime(measured)
	}
	for _, c := range p.Containers {
		if c.EphemeralBytes != store.Unknown {
			u.Containers = append(u.Containers, v1alpha1.ContainerStorage{Name: c.Name, UsedBytes: c.EphemeralBytes})
		}
	}
	return u
}

func (h *Handler) podStorage() resource {
	c := collection[*v1alpha1.PodStorageUsage]{
		items: func(q *query) iter.Seq2[*inventory.Meta, *v1alpha1.PodStorageUsage] {
			diskOf := memoizeByNode(h.cfg.Store.Disk)
			return join(q.selected(h.cfg.Pods.View(q.namespace, q.name)...), func(pod *inventory.Object) (*v1alpha1.PodStorageUsage, bool) {
				u := storageOf(pod, diskOf(pod))
				return u, u != nil
			})
		},
		missing: func(q *query) error {
			for pod := range q.selected(h.cfg.Pods.View(q.namespace, q.name)...) {
				return notFound(v1alpha1.Group, v1alpha1.PodStorage, q.name,
					fmt.Sprintf("node %s has not reported the pod's storage"+retryHint, pod.Node.Value()))
			}
			return noSuchPod(q)
		},
		json:    func(b []byte, u *v1alpha1.PodStorageUsage) []byte { return appendMembers(b, u) },
		columns: textColumns([]string{"Used", "Measured"}, "Node"),
		cells: func(b []byte, u *v1alpha1.PodStorageUsage) []byte {
			return appendCells(b, size(&u.UsedBytes), ago(u.Timestamp.Time), u.NodeName)
		},
	}
	return resource{
		name: v1alpha1.PodStorage, kind: "PodStorageMetrics", namespaced: true, content: v1alpha1.PodStorageMetrics{}, serve: c.serve,
		description: "PodStorageMetrics is the ephemeral storage of a pod: writable layers, logs and local volumes.",
	}
}

// known returns a pointer to value, or nil if value is store.Unknown.
func known(value int64) *int64 {
	if value == store.Unknown {
		return nil
	}
	return &value
}

// textColumns returns columns of text; kubectl shows the wide ones with -o wide.
func textColumns(names []string, wide ...string) []metav1.TableColumnDefinition {
	var columns []metav1.TableColumnDefinition
	for priority, names := range [][]string{names, wide} {
		for _, name := range names {
			columns = append(columns, metav1.TableColumnDefinition{Name: name, Type: "string", Priority: int32(priority)})
		}
	}
	return columns
}

func appendCells(b []byte, cells ...string) []byte {
	for _, cell := range cells {
		b = appendString(append(b, ','), cell)
	}
	return b
}

const unknownCell = "<unknown>"

// size formats bytes as a rounded, human-readable quantity.
func size(bytes *int64) string {
	if bytes == nil {
		return unknownCell
	}
	return units.Size(*bytes)
}

// percent formats the fullness of a volume. capacity may be nil.
func percent(used, free, capacity *int64) string {
	if used == nil || free == nil {
		return unknownCell
	}
	fraction, ok := units.Fullness(*used, *free, *cmp.Or(capacity, new(int64)))
	if !ok {
		return unknownCell
	}
	return strconv.Itoa(units.Percent(fraction)) + "%"
}

func ago(t time.Time) string {
	if t.IsZero() {
		return "<never>"
	}
	return duration.HumanDuration(max(0, time.Since(t))) + " ago"
}
