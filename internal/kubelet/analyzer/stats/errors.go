package stats

import (
	"errors"
	"io/fs"
	"strings"
)

// A failure identifies something that could not be read.
type failure struct {
	part   string // the error metric's label, from a fixed set
	object string // which pod, container or path; empty if there is only one
}

func (f failure) String() string { return strings.TrimSpace(f.part + " " + f.object) }

// The parts from which the CPU and memory usage of the node, its pods and their containers comes.
const (
	partMachine         = "machine"
	partMachineCgroup   = "cgroup of the machine"
	partPodCgroup       = "cgroup of pod"
	partContainerCgroup = "cgroup of container"
)

// usageIncomplete reports whether the current collection could not read some CPU or memory usage. Clients alert
// on that, and discard the node's own usage, so no other failure counts.
func (c *Collector) usageIncomplete() bool {
	for f := range c.failures {
		switch f.part {
		case partMachine, partMachineCgroup, partPodCgroup, partContainerCgroup:
			return true
		}
	}
	return false
}

// check reports whether err is nil. It counts every error, and logs an error unless the previous
// collection had the same error. part and object identify what was read; see [failure].
func (c *Collector) check(part, object string, err error) bool {
	f := failure{part, object}
	lastMessage, failedBefore := c.lastErrors[f]
	switch {
	case err == nil && failedBefore:
		c.cfg.Log.Info("stats collection recovered", "object", f.String())
	case err != nil:
		c.failures[f] = err.Error()
		c.errors.WithLabelValues(part).Inc()
		if err.Error() != lastMessage {
			c.cfg.Log.Warn("cannot read stats; omitting them", "object", f.String(), "err", err)
		}
	}
	return err == nil
}

// checkCgroup is like check, but neither counts nor logs a cgroup that does not exist.
func (c *Collector) checkCgroup(part, object string, err error) bool {
	return !errors.Is(err, fs.ErrNotExist) && c.check(part, object, err)
}

// countCadvisorError counts a read error, unless the cgroup or process is merely gone.
func (c *Collector) countCadvisorError(err error) {
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.errors.WithLabelValues("cadvisor").Inc()
	}
}
