package imagegc

import (
	"time"

	"github.com/distribution/reference"
)

// A Policy selects the images to remove. It corresponds to the image* fields of
// KubeletConfiguration.
type Policy struct {
	// HighThresholdPercent is the disk usage at which images are removed to free space. Default 85;
	// 100 disables this.
	HighThresholdPercent int
	// LowThresholdPercent is the disk usage to reduce to. Default 80; it must be below
	// HighThresholdPercent.
	LowThresholdPercent int
	// MinAge is how long an image is protected from removal for space, since a freshly pulled image
	// is about to be used. Default 2m.
	MinAge time.Duration
	// MaxAge is how long an image may be unused before it is removed. The default, 0, means no
	// limit.
	MaxAge time.Duration
}

// DefaultPolicy returns upstream's defaults.
func DefaultPolicy() Policy {
	return Policy{HighThresholdPercent: 85, LowThresholdPercent: 80, MinAge: 2 * time.Minute}
}

// disabled reports whether the policy never removes an image.
func (p Policy) disabled() bool { return p.HighThresholdPercent >= 100 && p.MaxAge == 0 }

// A Space is the capacity and free space of the image filesystem, in bytes.
type Space struct{ Capacity, Available int64 }

// usedPercent returns the disk usage as a percentage.
func (s Space) usedPercent() int {
	return 100 - int(min(s.Available, s.Capacity)*100/s.Capacity)
}

// excess returns the number of bytes that the policy requires to be freed.
func (p Policy) excess(s Space) int64 {
	if p.HighThresholdPercent >= 100 || s.usedPercent() < p.HighThresholdPercent {
		return 0
	}
	free := s.Capacity * int64(100-p.LowThresholdPercent) / 100
	return max(0, free-min(s.Available, s.Capacity))
}

// names returns the names under which a runtime may list the image ref.
func names(ref string) []string {
	all := []string{ref, "sha256:" + ref} // an ID with and without its algorithm
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return all
	}
	if digested, ok := named.(reference.Digested); ok {
		// A tag is ignored when there is a digest.
		return append(all, reference.TrimNamed(named).String()+"@"+digested.Digest().String())
	}
	return append(all, reference.TagNameOnly(named).String())
}
