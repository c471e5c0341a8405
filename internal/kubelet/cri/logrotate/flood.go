package logrotate

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
)

// floodWindow defines a flood: within it, a container writes more than all of its log files retain.
const floodWindow = time.Minute

// A flood counts a container's output.
type flood struct {
	windowStart time.Time
	written     int64     // bytes since windowStart
	seenAt      time.Time // when a flood was last detected
}

func (f *flood) add(written, limit int64, now time.Time) {
	if now.Sub(f.windowStart) > floodWindow {
		f.windowStart, f.written = now, 0
	}
	f.written += written
	if written > 0 && f.written > limit {
		f.seenAt = now
	}
}

// Problems returns a warning for each container that floods its log. It is safe for concurrent use.
func (r *Rotator) Problems() (problems []health.Problem) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range r.logs {
		// The path ends with NAMESPACE_NAME_UID/CONTAINER/N.log.
		pod := strings.Split(filepath.Base(filepath.Dir(filepath.Dir(l.path))), "_")
		if time.Since(l.flood.seenAt) > 2*floodWindow || len(pod) < 3 {
			continue
		}
		problems = append(problems, health.Problem{
			Code: health.LogFlood, Severity: health.Warning, Object: health.Pod(pod[0], pod[1]),
			Message: fmt.Sprintf("container %s logs more than %s a minute, which wears the disk and displaces its older lines", l.name, units.Size(r.cfg.Policy.limit())),
			Hint:    "correct the error that it repeats, or lower its log level",
		})
	}
	return problems
}
