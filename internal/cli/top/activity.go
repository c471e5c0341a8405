package top

import (
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// activityCells returns the groups of columns for disk I/O and for throttling: the current values,
// and those of the window. h may be nil.
func activityCells(a v1alpha1.Activity, h *v1alpha1.History) [][]cell {
	h = orZero(h)
	return [][]cell{
		{{"read/s", size(unsigned(a.DiskRead))}, {"written/s", size(unsigned(a.DiskWritten))}},
		{{"throttled", formatBasisPoints(a.Throttled)}},
		{{"read", size(totalOf(h.DiskRead))}, {"written", size(totalOf(h.DiskWritten))}},
		{{"throttled-mean", formatBasisPoints(meanOf(h.Throttled))}},
	}
}

// activityKey returns the sort key for one of activityOrders. The key is the total or mean over the window
// if there is a history, and otherwise the current value.
func activityKey(by string, a v1alpha1.Activity, h *v1alpha1.History) value {
	switch {
	case by == "read" && h == nil:
		return valueOf(unsigned(a.DiskRead))
	case by == "read":
		return valueOf(totalOf(h.DiskRead))
	case by == "written" && h == nil:
		return valueOf(unsigned(a.DiskWritten))
	case by == "written":
		return valueOf(totalOf(h.DiskWritten))
	case h == nil:
		return valueOf(unsigned(a.Throttled))
	default:
		return valueOf(unsigned(meanOf(h.Throttled)))
	}
}

func totalOf(s *v1alpha1.Series) *uint64 {
	if s == nil {
		return nil
	}
	return unsigned(new(s.Total()))
}

func meanOf(s *v1alpha1.Series) *int64 {
	if s == nil {
		return nil
	}
	return &s.Mean
}

func formatBasisPoints(basisPoints *int64) string {
	if basisPoints == nil {
		return ""
	}
	return fmt.Sprintf("%.0f%%", float64(*basisPoints)/100)
}
