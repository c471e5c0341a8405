package api

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/history"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// The explanations that several kinds share.
const (
	historyDisabled = "history is disabled: start the metrics server with --history (chart value history.enabled)"
	notReported     = "the kubelet does not report it"
	noSummary       = "the node's Summary has not been collected yet, or cannot be; see `holdfast metrics status`"
)

// explain records why a field is absent.
func explain(absent *v1alpha1.Absent, field, why string) {
	if *absent == nil {
		*absent = v1alpha1.Absent{}
	}
	(*absent)[field] = why
}

func measurement(u store.Usage) v1alpha1.Measurement {
	return v1alpha1.Measurement{
		Timestamp: metav1.NewTime(time.UnixMilli(u.UnixMilli)), Window: metav1.Duration{Duration: u.Window},
		Usage: &v1alpha1.Usage{CPU: u.CPU, Memory: u.Memory},
	}
}

// details converts the details of an object in a snapshot. network is nil for a container.
func details(s *store.Snapshot, d store.Detail, network *store.Network, absent *v1alpha1.Absent) (out v1alpha1.Details) {
	why := notReported
	if s.Detailed.IsZero() {
		why = noSummary
	}
	if d.RSS != 0 {
		out.RSSBytes = &d.RSS
	} else {
		explain(absent, "rssBytes", why)
	}

	p := v1alpha1.Pressure{CPU: stalled(d.Pressure.CPU), Memory: stalled(d.Pressure.Memory), IO: stalled(d.Pressure.IO)}
	if p != (v1alpha1.Pressure{}) {
		out.Pressure = &p
	} else {
		explain(absent, "pressure", why)
	}

	switch {
	case network == nil:
	case network.Time == 0:
		explain(absent, "network", why)
	case network.Window == 0:
		explain(absent, "network", "it was sampled once, and a rate takes two samples")
	default:
		out.Network = &v1alpha1.Network{
			Timestamp: metav1.NewTime(time.UnixMilli(min(network.Time, s.Detailed.UnixMilli()))), Window: metav1.Duration{Duration: network.Window},
			Receive: int64(math.Round(min(network.RxRate, 1<<62))), Transmit: int64(math.Round(min(network.TxRate, 1<<62))),
		}
	}
	return out
}

func activity(r store.ActivityRates) v1alpha1.Activity {
	scaled := func(rate, factor float64) *int64 {
		if rate == store.Unknown {
			return nil
		}
		return new(int64(math.Round(min(rate*factor, 1<<62))))
	}
	const basisPoints = 100_00
	return v1alpha1.Activity{DiskRead: scaled(r.Read, 1), DiskWritten: scaled(r.Written, 1), Throttled: scaled(r.ThrottledShare(), basisPoints)}
}

// stalled returns the percentage of time in which some task was stalled, or nil if that is not known.
func stalled(s store.Stall) *float64 {
	if !s.Known {
		return nil
	}
	return new(float64(s.Some) / 100)
}

// historyOf returns the history that read finds, if the query requests it.
func (h *Handler) historyOf(q *query, absent *v1alpha1.Absent, read func(history.Query) *v1alpha1.History) *v1alpha1.History {
	part, requested := q.history()
	if !requested {
		return nil
	}
	if h.cfg.History == nil {
		explain(absent, "history", historyDisabled)
		return nil
	}
	found := read(part)
	switch {
	case found != nil:
	case h.cfg.History.Persistent():
		explain(absent, "history", "nothing was measured in the window")
	case part.IsLong():
		explain(absent, "history", "only a standalone node keeps more than an hour")
	default:
		explain(absent, "history", "nothing was measured in the window; history begins when the metrics server starts")
	}
	return found
}

// growthOf returns the growth that read finds, or nil with the reason in absent. If history is disabled, only
// a query for history or details gets the reason, so that a plain list does not repeat it in every item.
func (h *Handler) growthOf(q *query, absent *v1alpha1.Absent, read func(history.Query) *v1alpha1.Growth) *v1alpha1.Growth {
	window, isRequested := q.history()
	if h.cfg.History == nil {
		if isRequested || q.details {
			explain(absent, "growth", historyDisabled)
		}
		return nil
	}
	found := read(window)
	switch {
	case found == nil:
		explain(absent, "growth", "a growth rate takes measurements in four different minutes of the window")
	case found.BytesPerSecond == nil:
		explain(absent, "bytesPerSecond", "the usage changes without a trend, as after a single large write or with log rotation")
	}
	return found
}

// noneCell is shown for a value that is not set, as opposed to not known.
const noneCell = "<none>"

// appendUsage appends the cells of CPU and memory. For each of wholes, such as requests or limits, it then
// appends CPU and memory as a percentage of that whole.
func appendUsage(b []byte, u *v1alpha1.Usage, wholes ...v1alpha1.Resources) []byte {
	if u == nil {
		for range 1 + len(wholes) {
			b = appendCells(b, unknownCell, unknownCell)
		}
		return b
	}
	b = appendCells(b, strconv.FormatFloat(float64(u.CPU)/1e6, 'f', 0, 64)+"m", size(&u.Memory))
	for _, whole := range wholes {
		b = appendCells(b, share(u.CPU, whole.CPU), share(u.Memory, whole.Memory))
	}
	return b
}

// share formats part as a percentage of whole. It rounds down, so that 100% means that the whole is reached.
func share(part, whole int64) string {
	if whole == 0 {
		return noneCell
	}
	return fmt.Sprintf("%.0f%%", math.Floor(100*float64(part)/float64(whole)))
}

func untilFull(g *v1alpha1.Growth) string {
	switch {
	case g == nil || g.TimeUntilFull == nil:
		return unknownCell
	case g.TimeUntilFull.Duration == 0:
		return "<none>" // the volume has reached its size, which may not be enforced
	}
	return duration.HumanDuration(g.TimeUntilFull.Duration)
}

func whyNoUsage(absent v1alpha1.Absent) string { return cmp.Or(absent["usage"], noneCell) }
