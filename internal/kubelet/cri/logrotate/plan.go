package logrotate

import (
	"slices"
	"strings"
	"time"
)

// A Policy controls when logs are rotated and how many files are retained. Its fields correspond to
// the containerLog* fields of KubeletConfiguration.
type Policy struct {
	// MaxSize is the size in bytes at which a log is rotated. The default is 10 MiB; a negative
	// value disables rotation.
	MaxSize int64
	// MaxFiles is the maximum number of files per container, including the active one. The default
	// is 5 and the minimum 2.
	MaxFiles int
	// Workers is the number of logs compressed concurrently. The default is 1.
	Workers int
	// Interval is the longest time between size checks. The default is 10s.
	Interval time.Duration
}

// DefaultPolicy returns upstream's defaults.
func DefaultPolicy() Policy {
	return Policy{MaxSize: 10 << 20, MaxFiles: 5, Workers: 1, Interval: 10 * time.Second}
}

const (
	// maxRate is the fastest output, in bytes a second, at which a log stays within twice its limit.
	maxRate = 250 << 20
	// maxCompressionRate is the fastest output that is compressed.
	maxCompressionRate = 2 << 20
	minPause           = 20 * time.Millisecond
)

// limit returns the size of all files of one log.
func (p Policy) limit() int64 { return p.MaxSize * int64(p.MaxFiles) }

// pause returns how long a log that grows by rate bytes a second may remain unchecked. In that time it grows by a
// quarter of a file, or, if a flood begins, by less than its limit.
func (p Policy) pause(rate float64) time.Duration {
	seconds := min(float64(p.MaxSize)/4/rate, float64(p.limit())/2/maxRate, p.Interval.Seconds())
	return max(time.Duration(seconds*float64(time.Second)), minPause)
}

// Rotated logs have upstream's names, which log shippers recognize: 0.log.20260102-150405, with .gz
// once compressed. A .tmp file is incomplete.
const (
	stampFormat      = "20060102-150405"
	compressedSuffix = ".gz"
	unfinishedSuffix = ".tmp"
)

// planCleanup returns the rotated files to remove before the next rotation, and to compress after it. It
// retains the newest files, so that at most maxFiles exist afterwards. A file is compressed only one
// full rotation after it was renamed, which gives readers time to finish it.
func planCleanup(rotated []string, maxFiles int) (remove, compress []string) {
	var complete []string // oldest first: names sort by time
	for _, name := range slices.Sorted(slices.Values(rotated)) {
		switch {
		case strings.HasSuffix(name, unfinishedSuffix): // left by an interrupted compression
			remove = append(remove, name)
		case !strings.HasSuffix(name, compressedSuffix) && slices.Contains(rotated, name+compressedSuffix): // compressed, but not yet removed
			remove = append(remove, name)
		default:
			complete = append(complete, name)
		}
	}
	// The active log and the file that it is about to become count too.
	excess := max(0, len(complete)-max(0, maxFiles-2))
	remove = append(remove, complete[:excess]...)
	for _, name := range complete[excess:] {
		if !strings.HasSuffix(name, compressedSuffix) {
			compress = append(compress, name)
		}
	}
	return remove, compress
}

// nextName returns the name to rotate a log to. It sorts after all existing files, even if the
// clock was set back.
func nextName(log string, rotated []string, now time.Time) string {
	name := log + "." + now.Format(stampFormat)
	for _, other := range rotated {
		stamp := strings.TrimPrefix(other, log+".")
		stamp = strings.TrimSuffix(stamp, unfinishedSuffix)
		stamp = strings.TrimSuffix(stamp, compressedSuffix)
		last, err := time.ParseInLocation(stampFormat, stamp, now.Location())
		if err == nil && !last.Before(now.Truncate(time.Second)) {
			now = last.Add(time.Second)
			name = log + "." + now.Format(stampFormat)
		}
	}
	return name
}
