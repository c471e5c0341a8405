package v1alpha1

import (
	"errors"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// Step is the length of a bucket of history. Buckets begin at whole minutes.
	Step = time.Minute
	// RecentWindow is how far the history in Steps reaches back.
	RecentWindow = time.Hour
	// MaxWindow is how far the history of a standalone node reaches back, in longer steps.
	MaxWindow = 7 * 24 * time.Hour
)

// ParseWindow parses a value of [ParamWindow].
func ParseWindow(text string) (time.Duration, error) {
	window, err := time.ParseDuration(text)
	if number, ok := strings.CutSuffix(text, "d"); ok {
		var days uint64
		days, err = strconv.ParseUint(number, 10, 8)
		window = time.Duration(days) * 24 * time.Hour
	}
	if err != nil || window < Step || window > MaxWindow || window%Step != 0 {
		return 0, errors.New("must be whole minutes from 1m to 7d")
	}
	return window, nil
}

// History is the usage in the requested window: that many complete buckets, and the current one. A
// quantity is nil if it does not apply to the object or was not measured in the window.
type History struct {
	Start metav1.Time `json:"start"` // the start of the first bucket
	// Step is the length of a bucket, if the window exceeds an hour. Otherwise Step is zero, and a
	// bucket is one minute long.
	Step   metav1.Duration `json:"step,omitzero"`
	CPU    *Series         `json:"cpuNanoCores,omitempty"`
	Memory *Series         `json:"memoryBytes,omitempty"`
	Used   *Series         `json:"usedBytes,omitempty"` // the space used on a volume or a node's filesystem

	// These are the fields of the Activity of a pod or workload.
	DiskRead    *Series `json:"diskReadBytesPerSecond,omitempty"`
	DiskWritten *Series `json:"diskWrittenBytesPerSecond,omitempty"`
	Throttled   *Series `json:"cpuThrottledBasisPoints,omitempty"`
}

// A Series is the history of one quantity.
type Series struct {
	// Mean and Peak cover the measured part of the window, whose length is Measured. The peak is the
	// highest sample; a shorter spike is not seen.
	Mean     int64           `json:"mean"`
	Peak     int64           `json:"peak"`
	Measured metav1.Duration `json:"measured"`
	// Means and Peaks are served with [ParamSeries]. Element i is the bucket that begins i steps
	// after History.Start, and is nil if nothing was measured in it.
	Means []*int64 `json:"means,omitempty"`
	Peaks []*int64 `json:"peaks,omitempty"`
}

// Total returns how much a rate per second adds up to in the measured part of the window.
func (s *Series) Total() int64 { return int64(min(float64(s.Mean)*s.Measured.Seconds(), 1<<62)) }

// Growth is the trend of a volume or filesystem up to its latest measurement. A steady change and repeated
// bursts are a trend. A single large write or deletion is not, and neither is space that is freed regularly.
type Growth struct {
	// Window is how long the trend has lasted. Without a trend, it is how long usedBytes was measured.
	Window metav1.Duration `json:"window"`
	// BytesPerSecond is the net change of usedBytes in Window. It is nil if there is no trend.
	BytesPerSecond *float64 `json:"bytesPerSecond,omitempty"`
	// TimeUntilFull is how long availableBytes lasts at its own trend. Volumes that one filesystem limits have
	// that filesystem's time. It is nil if there is no forecast, which does not mean that the space will last.
	TimeUntilFull *metav1.Duration `json:"timeUntilFull,omitempty"`
}
