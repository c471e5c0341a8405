package dashboard

import (
	"cmp"
	"math"
	"slices"
	"time"

	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/cli/top"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// never is the time until full of a volume that is not filling.
const never = time.Duration(math.MaxInt64)

// A volumeRow is the usage of a claim or of a pod's ephemeral volume.
type volumeRow struct {
	Namespace, Name string
	// Kind is the source of an ephemeral volume, such as emptyDir. It is empty for a claim.
	Kind           string
	Pod, Node      string
	Used, Size     string
	Fill           *bar
	Growth, FullIn string
	// Method is how the volume was measured. Stale is set if the last measurement failed or is hanging.
	Method   string
	Stale    bool
	Measured time.Time

	untilFull time.Duration
	// fillsWithNode is set if the free space of the node's disk limits the volume.
	fillsWithNode bool
}

// setUsage fills in what is known, as "holdfast top volumes" shows it.
func (r *volumeRow) setUsage(used, available, capacity *int64) {
	if capacity != nil {
		r.Size = formatBytes(*capacity)
	}
	if used == nil || available == nil {
		return
	}
	r.Used = formatBytes(*used)
	r.Size = cmp.Or(r.Size, formatBytes(*used+*available))
	if fraction, ok := units.Fullness(*used, *available, ptr.Deref(capacity, 0)); ok {
		r.Fill = barOf(fraction)
	}
}

func claimRows(volumes []v1alpha1.VolumeMetrics) []volumeRow {
	rows := make([]volumeRow, len(volumes))
	for i, v := range volumes {
		row := volumeRow{Namespace: v.Namespace, Name: v.Name, Measured: v.Timestamp.Time, untilFull: never}
		row.setUsage(v.UsedBytes, v.AvailableBytes, v.CapacityBytes)
		row.fillsWithNode = v.LimitedBy == v1alpha1.NodeFilesystem
		if len(v.Mounts) > 0 {
			row.Pod = v.Mounts[0].PodName
			row.Node = v.Mounts[0].NodeName
		}
		if g := v.Growth; g != nil {
			if g.BytesPerSecond != nil {
				row.Growth = formatGrowth(*g.BytesPerSecond)
			}
			if g.TimeUntilFull != nil {
				row.untilFull = g.TimeUntilFull.Duration
			}
			// A volume that has reached its size needs no forecast, and is not even full unless a quota enforces the size.
			if row.untilFull > 0 && row.untilFull != never {
				row.FullIn = formatSpan(row.untilFull)
			}
		}
		rows[i] = row
	}
	return rows
}

func formatGrowth(bytesPerSecond float64) string {
	switch perHour := int64(bytesPerSecond * time.Hour.Seconds()); {
	case perHour > 0:
		return "+" + formatBytes(perHour) + "/h"
	case perHour < 0:
		return "−" + formatBytes(-perHour) + "/h"
	default:
		return "steady"
	}
}

// withKubeletVolumes adds the methods of measurement to claims, and the volumes that only a kubelet
// knows. Volumes that project API objects are left out: nothing writes to them.
func withKubeletVolumes(rows []volumeRow, volumes []top.Volume) []volumeRow {
	claims := map[cache.ObjectName]int{}
	for i, row := range rows {
		claims[cache.NewObjectName(row.Namespace, row.Name)] = i
	}
	signed := func(n *uint64) *int64 {
		if n == nil {
			return nil
		}
		return new(int64(*n))
	}
	for _, v := range volumes {
		if v.PresentsObjects() {
			continue
		}
		row := volumeRow{
			Namespace: v.PodRef.Namespace, Name: v.Name, Kind: cmp.Or(v.Kind, "volume"), Pod: v.PodRef.Name, Node: v.NodeName,
			Method: v.Method, Stale: v.Stale, Measured: v.Time.Time, untilFull: never,
		}
		if v.PVCRef != nil {
			claim := cache.NewObjectName(v.PVCRef.Namespace, v.PVCRef.Name)
			if i, known := claims[claim]; known {
				rows[i].Method = v.Method
				rows[i].Stale = v.Stale
				continue
			}
			row.Name = claim.Name
			row.Kind = ""
			claims[claim] = len(rows)
		}
		row.setUsage(signed(v.UsedBytes), signed(v.AvailableBytes), signed(v.CapacityBytes))
		rows = append(rows, row)
	}
	return rows
}

// sortByUrgency puts full volumes first, then the volumes that fill soonest, then the fullest volumes.
func sortByUrgency(rows []volumeRow) {
	left := func(r volumeRow) time.Duration {
		if r.Fill.sortKey() >= 100 {
			return 0
		}
		return r.untilFull
	}
	slices.SortFunc(rows, func(a, b volumeRow) int {
		return cmp.Or(cmp.Compare(left(a), left(b)), b.Fill.sortKey()-a.Fill.sortKey(),
			cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Pod, b.Pod))
	})
}
