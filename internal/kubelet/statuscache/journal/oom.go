package journal

import (
	"maps"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

const (
	// oomExitLag is how long after the OOM kill of one of its processes a container's exit counts as its effect.
	oomExitLag = 30 * time.Second
	// oomRetention is how long a kill is retained for an exit that is observed late.
	oomRetention = 10 * time.Minute
)

// oomKills are the recent kills in the kernel's log.
type oomKills struct {
	since time.Time            // since when every kill is reported; zero if none is
	last  map[string]time.Time // by the victim's cgroup, which is empty if the kernel has not logged it
}

// caused reports whether the OOM killer has caused a container's exit.
//
// The runtime's reason does not prove that. It remains after a kill that the container has survived, and with
// cgroup v1 a shortage in a parent cgroup sets it for all containers. Nor does the exit code refute it: a shell or
// a supervisor may exit with 0 after the kill of its child.
func (k *oomKills) caused(c *observed.ContainerStatus) bool {
	if c.Reason != reason.OOMKilled {
		return false
	}
	earliest := c.FinishedAt.Add(-oomExitLag)
	if c.StartedAt.After(earliest) {
		earliest = c.StartedAt
	}
	for cgroup, at := range k.last {
		if (cgroup == "" || strings.Contains(cgroup, c.ID)) && !at.Before(earliest) {
			return true
		}
	}

	allKillsKnown := !k.since.IsZero() && !k.since.After(earliest) && time.Since(earliest) < oomRetention
	return c.ExitCode == killedCode || c.ExitCode != 0 && !allKillsKnown
}

// ExpectOOMKills announces whether [Recorder.RecordOOMKill] will be called for every kill from now on.
func (r *Recorder) ExpectOOMKills(all bool) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.kills.since = time.Time{}
	if all {
		r.kills.since = time.Now()
	}
}

// RecordOOMKill reports that the kernel is killing a process of a cgroup, which is empty if it is unknown.
func (r *Recorder) RecordOOMKill(cgroup string) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.kills.last, func(_ string, at time.Time) bool { return time.Since(at) > oomRetention })
	r.kills.last[cgroup] = time.Now()
}
